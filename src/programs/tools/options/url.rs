//! The address of a server as a URL: `redis://[USER[:PASSWORD]@]HOST[:PORT][,HOST[:PORT] …][/DB]`.

use crate::wire::http::percent_decoded;

const DEFAULT_PORT: u16 = 6379;
/// Whether the connection is encrypted, by the beginning of the address.
const SCHEMES: [(&str, bool); 4] = [
    ("redis://", false),
    ("rediss://", true),
    ("valkey://", false),
    ("valkeys://", true),
];

/// The parts of a URL.
pub(super) struct Url<'u> {
    pub(super) is_encrypted: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<Vec<u8>>,
    /// `HOST:PORT` of each node.
    pub(super) nodes: Vec<String>,
    /// The text after the slash.
    pub(super) path: &'u str,
}

/// Whether an argument is the address of a running server, and not a file.
pub(super) fn is_server(text: &str) -> bool {
    SCHEMES.iter().any(|(scheme, _)| text.starts_with(scheme))
}

/// Splits a URL. No error contains its password.
pub(super) fn parse(url: &str) -> Result<Url<'_>, String> {
    let scheme = SCHEMES.iter().find(|(scheme, _)| url.starts_with(scheme));
    let &(scheme, is_encrypted) = scheme.ok_or("expected redis://HOST:PORT")?;
    let rest = &url[scheme.len()..];
    // A password may contain an @ that is not encoded.
    let (login, hosts) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (hosts, path) = hosts.split_once('/').unwrap_or((hosts, ""));
    let node = |host: &str| match !host.ends_with(']') && host.contains(':') {
        true => host.to_owned(),
        false => format!("{host}:{DEFAULT_PORT}"),
    };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let user = String::from_utf8(decoded(user)?).map_err(|_| "the user name is not UTF-8")?;
    Ok(Url {
        is_encrypted,
        user: Some(user).filter(|user| !user.is_empty()),
        password: Some(decoded(password)?).filter(|password| !password.is_empty()),
        nodes: hosts.split(',').map(node).collect(),
        path,
    })
}

fn decoded(text: &str) -> Result<Vec<u8>, String> {
    let decoded = percent_decoded(text);
    decoded.ok_or_else(|| "a % in a user name or password is written as %25".to_owned())
}
