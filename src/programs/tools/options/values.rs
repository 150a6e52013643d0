//! The values of single options.

use std::path::{Path, PathBuf};
use std::time::Duration;

use getopts::Matches;

use crate::config::DATABASES;
use crate::wire::number::parse_u64;

/// Longer intervals and timeouts, beyond a year, are probably typing errors.
const SECONDS_MAX: f64 = 366.0 * 86_400.0;

/// Fails if one of these options is given. `reason` follows its name in the error.
pub(crate) fn reject(matches: &Matches, names: &str, reason: &str) -> Result<(), String> {
    let given = names.split(' ').find(|name| matches.opt_present(name));
    given.map_or(Ok(()), |name| {
        let dashes = if name.len() == 1 { "-" } else { "--" };
        Err(format!("{dashes}{name} {reason}"))
    })
}

/// Parses the value of the option `name`, if it is given. `expected` describes a valid value for the error.
pub(crate) fn parsed<T>(
    matches: &Matches,
    name: &str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, String> {
    let value =
        |text: String| parse(&text).ok_or_else(|| format!("--{name}: '{text}' is not {expected}"));
    matches.opt_str(name).map(value).transpose()
}

/// Whether `-h` or `-p` is given.
pub(in crate::tools) fn has_node(matches: &Matches) -> bool {
    matches.opt_present("h") || matches.opt_present("p")
}

/// Parses the number of a database.
pub(in crate::tools) fn database(text: &str) -> Result<u8, String> {
    let db = text.parse().ok().filter(|&db| db < DATABASES);
    db.ok_or_else(|| format!("'{text}' is not a database: use a number below {DATABASES}"))
}

pub(super) fn keyrings(matches: &Matches) -> Vec<PathBuf> {
    let paths = matches.opt_strs("encryption-keys").into_iter();
    paths.map(PathBuf::from).collect()
}

/// The values of `--PREFIX-cert` and `--PREFIX-key` as paths.
pub(super) fn certificate(
    prefix: &str,
    files: [Option<String>; 2],
) -> Result<Option<(PathBuf, PathBuf)>, String> {
    match files {
        [Some(certificate), Some(key)] => Ok(Some((certificate.into(), key.into()))),
        [None, None] => Ok(None),
        _ => Err(format!(
            "--{prefix}-cert and --{prefix}-key belong together"
        )),
    }
}

/// Whether the source of an export is a node. The name of a file may contain a colon, too.
pub(super) fn is_address(text: &str) -> bool {
    address(text).is_ok() && !text.contains('/') && !Path::new(text).exists()
}

/// Splits HOST:PORT; an IPv6 address is in brackets.
pub(in crate::tools) fn address(text: &str) -> Result<(String, u16), String> {
    let invalid = || format!("'{text}' is not HOST:PORT, for example 127.0.0.1:8001 or [::1]:8001");
    let (host, digits) = text.rsplit_once(':').ok_or_else(invalid)?;
    let inner = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let host = inner.unwrap_or(host);
    if host.is_empty() || inner.is_none() && host.contains(':') {
        return Err(invalid());
    }
    Ok((host.to_owned(), port(digits)?))
}

pub(super) fn port(text: &str) -> Result<u16, String> {
    parse_u64(text.as_bytes())
        .and_then(|port| u16::try_from(port).ok())
        .filter(|&port| port != 0)
        .ok_or_else(|| format!("'{text}' is not a port: use a number from 1 to 65535"))
}

pub(super) fn seconds(matches: &Matches, name: &str) -> Result<Option<Duration>, String> {
    let Some(text) = matches.opt_str(name) else {
        return Ok(None);
    };
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds <= SECONDS_MAX => {
            Ok(Some(Duration::from_secs_f64(seconds)))
        }
        _ => Err(format!("'{text}' is not a positive number of seconds")),
    }
}
