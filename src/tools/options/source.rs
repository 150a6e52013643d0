//! The address of a running server to import from: `redis://[USER[:PASSWORD]@]HOST[:PORT]`.

use std::path::PathBuf;

use getopts::Matches;

use super::{Migration, Mode, Options, address, seconds, tls};
use crate::wire::http::percent_decoded;

const DEFAULT_PORT: u16 = 6379;
/// Whether the connection is encrypted, by the beginning of the address.
const SCHEMES: [(&str, bool); 4] = [
    ("redis://", false),
    ("rediss://", true),
    ("valkey://", false),
    ("valkeys://", true),
];

/// The options that need a running server.
pub(super) const OPTIONS: [&str; 5] = [
    "follow",
    "source-password-file",
    "source-tls-ca",
    "source-tls-cert",
    "source-tls-key",
];

/// Whether the source of an import is a running server, and not a file.
pub(super) fn is_server(source: &str) -> bool {
    SCHEMES.iter().any(|(scheme, _)| source.starts_with(scheme))
}

/// Parses the address, and the options that belong to it.
pub(super) fn migration(matches: &Matches, url: &str) -> Result<Migration, String> {
    let scheme = SCHEMES.iter().find(|(scheme, _)| url.starts_with(scheme));
    let &(scheme, is_encrypted) = scheme.ok_or("expected redis://HOST:PORT")?;
    let rest = &url[scheme.len()..];
    // A password may contain an @ that is not encoded. It must not appear in messages.
    let (login, host) = match rest.rsplit_once('@') {
        Some((login, host)) => (Some(login), host),
        None => (None, rest),
    };
    let (host, path) = host.split_once('/').unwrap_or((host, ""));
    if !path.is_empty() {
        return Err(format!(
            "all databases of the server are imported: leave out /{path}"
        ));
    }
    let has_port = !host.ends_with(']') && host.contains(':');
    let node = match has_port {
        true => address(host)?,
        false => address(&format!("{host}:{DEFAULT_PORT}"))?,
    };
    let (user, password) = match login.map(|login| login.split_once(':').unwrap_or((login, ""))) {
        Some((user, password)) => (decoded(user)?, decoded(password)?),
        None => (Vec::new(), Vec::new()),
    };
    let user = String::from_utf8(user).map_err(|_| "the user name is not UTF-8")?;
    let file = |name| matches.opt_str(name).map(PathBuf::from);
    let (password_file, authorities) = (file("source-password-file"), file("source-tls-ca"));
    match (password_file.is_some(), password.is_empty()) {
        (true, false) => {
            return Err(
                "the address of the source and --source-password-file both have a password"
                    .to_owned(),
            );
        }
        (false, true) if !user.is_empty() => {
            return Err("a user name requires --source-password-file FILE".to_owned());
        }
        _ => {}
    }
    let files = ["source-tls-cert", "source-tls-key"].map(|name| matches.opt_str(name));
    let certificate = tls::certificate("source-tls", files)?;
    Ok(Migration {
        source: Box::new(Options {
            nodes: vec![node],
            socket: None,
            wait: None,
            user: Some(user).filter(|user| !user.is_empty()),
            password_file,
            asks_password: false,
            tls: (is_encrypted || authorities.is_some() || certificate.is_some())
                .then_some(authorities),
            certificate,
            mode: Mode::Session,
            raw: None,
            json: false,
            timeout: seconds(matches, "timeout")?,
        }),
        password: Some(password).filter(|password| !password.is_empty()),
        follow: matches.opt_present("follow"),
        keep_existing: matches.opt_present("no-overwrite"),
    })
}

fn decoded(text: &str) -> Result<Vec<u8>, String> {
    let decoded = percent_decoded(text);
    decoded.ok_or_else(|| "a % in a user name or password is written as %25".to_owned())
}
