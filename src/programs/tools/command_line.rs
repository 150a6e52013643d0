//! The options with which a command that a tool prints connects as that tool has.

use std::path::Path;

use super::options::Options;
use crate::config::shell::word;

/// `-h address`, and the options for TLS and the login, also those from the environment. A password is never printed.
pub(super) fn connection(options: &Options, address: &str) -> String {
    let file = |name: &str, path: &Path| format!(" --{name} {}", word(&path.to_string_lossy()));
    let mut text = format!("-h {}", word(address));
    match &options.tls {
        Some(Some(authorities)) => text += &file("tls-ca", authorities),
        Some(None) => text += " --tls",
        None => {}
    }
    if let Some((certificate, key)) = &options.certificate {
        text += &(file("tls-cert", certificate) + &file("tls-key", key));
    }
    if let Some(user) = &options.user {
        text += &format!(" --user {}", word(user));
    }
    if options.asks_password || options.password.is_some() {
        text += " --askpass";
    } else if let Some(path) = &options.password_file {
        text += &file("password-file", path);
    }
    text
}
