//! Command lines in messages, which work when they are pasted into Bash.
//!
//! A node does not know the credentials of its operator. Its commands take them from the variables of the tools, and
//! otherwise use the files of the node. A tool that passes such a command on [replaces](with_connection) them by its
//! own.

use std::path::Path;

use super::address::Address;
use super::values::Values;

/// Bytes as one quoted word, without control characters.
pub fn quoted(bytes: &[u8]) -> String {
    let escaped = bytes.escape_ascii().to_string();
    match escaped.len() == bytes.len() {
        true => format!("'{escaped}'"),
        false => format!("$'{escaped}'"),
    }
}

/// A text as one word, which is quoted only if necessary.
pub fn word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"%+,-./:=@_".contains(&byte);
    match !text.is_empty() && text.bytes().all(is_plain) {
        true => text.to_owned(),
        false => quoted(text.as_bytes()),
    }
}

/// A path of this process as one that is valid in every working directory.
pub fn absolute(path: &str) -> String {
    let absolute = std::path::absolute(Path::new(path));
    absolute.map_or_else(|_| path.to_owned(), |it| it.display().to_string())
}

/// The options with which a tool connects to the node that has this address and these options.
pub fn connection(address: &Address, values: &Values) -> String {
    let mut text = format!("-h {}", word(&address.for_clients()));
    let is_encrypted = !values.get("tls-cert").is_empty();
    if is_encrypted && values.get("tls-ca").is_empty() {
        text += " --tls";
    }
    let needs_certificate = values.get("tls-auth-clients") == "yes";
    for (name, variable, is_needed) in [
        ("tls-ca", "TLS_CA", is_encrypted),
        ("tls-cert", "TLS_CLIENT_CERT", needs_certificate),
        ("tls-key", "TLS_CLIENT_KEY", needs_certificate),
        ("password-file", "PASSWORD_FILE", true),
    ] {
        if is_needed && !values.get(name).is_empty() {
            let path = absolute(values.get(name));
            let escaped = path.chars().map(|it| match it {
                '"' | '$' | '\\' | '`' | '}' => format!("\\{it}"),
                // These cannot be escaped within double quotes.
                '\'' | '!' | '\0'..='\x1f' => format!("$(printf \\\\{:03o})", u32::from(it)),
                it => it.to_string(),
            });
            let default: String = escaped.collect();
            text += &format!(" --{name} \"${{MARLINE_{variable}:-{default}}}\"");
        }
    }
    text
}

/// Replaces each [`connection`] in a message of a node.
pub fn with_connection(message: &str, connection: &str) -> String {
    let (mut text, mut rest) = (String::new(), message);
    while let Some((before, after)) = rest.split_once(" -h ") {
        text += &format!("{before} {connection}");
        rest = after.trim_start_matches(|it| it != ' ' && it != ';');
        while let Some(after) = skip_option(rest) {
            rest = after;
        }
    }
    text + rest
}

/// The text after the option of a [`connection`] with which it begins.
fn skip_option(text: &str) -> Option<&str> {
    let option = text.strip_prefix(" --")?;
    let (name, value) = option.split_at(option.find([' ', ';']).unwrap_or(option.len()));
    match value.strip_prefix(" \"${MARLINE_") {
        Some(value) => Some(value.split_once("}\"")?.1),
        None => (name == "tls").then_some(value),
    }
}
