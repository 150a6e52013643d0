//! Recognises the files that must not be read on behalf of a user: the data of nodes, and secrets.
//!
//! The SQL engine and the workers of jobs both open paths that a user chooses, with the permissions of their own
//! accounts. This module knows only names and contents. Each caller adds its directories, its own files and the modes.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The file that every data directory has.
const IDENTITY: &str = "identity";
/// Bytes at the start of a file that decide its kind. A key may follow a chain of certificates, and a password the
/// comments of `redis.conf`.
const HEAD_BYTES: u64 = 256 << 10;
/// Those of a file with the name of a table. In a log, warnings about the configuration precede the line of the start.
const TABLE_HEAD_BYTES: u64 = 16 << 10;
/// Those that suffice to recognise stored data.
const SIGNATURE_BYTES: u64 = 64;
const TABLE_EXTENSIONS: [&str; 6] = ["csv", "tsv", "json", "jsonl", "ndjson", "parquet"];
const COMPRESSION_EXTENSIONS: [&str; 4] = ["gz", "bz2", "xz", "zst"];
/// The directives of `redis.conf` whose value is a password.
const PASSWORD_DIRECTIVES: [&[u8]; 3] = [b"requirepass", b"masterauth", b"primaryauth"];
/// The hexadecimal digits of a password's hash in an ACL rule.
const HASH_DIGITS: usize = 64;

/// What a file has that a user must not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protected {
    /// A log segment, a snapshot, a backup, an RDB file or an append-only file.
    StoredData,
    /// The encryption keys of a node.
    Keyring,
    /// The messages of a node, which name the keys and queries of all users.
    NodeLog,
    /// A line that begins a private key. The file may be an ordinary text that quotes one.
    PrivateKey,
    /// A line that sets a password, or defines a user with one. The file may be an ordinary text too.
    Password,
}

/// The bytes at the start of a file, after its decompression, that [`recognise`] needs.
pub fn head_bytes(path: &Path) -> u64 {
    match has_name_of_table(path) {
        true => TABLE_HEAD_BYTES,
        false => HEAD_BYTES,
    }
}

/// Examines the first [`head_bytes`] of a file. Returns `None` for an ordinary input.
pub fn recognise(path: &Path, head: &[u8]) -> Option<Protected> {
    if is_stored_data(head) {
        return Some(Protected::StoredData);
    }
    if head.starts_with(b"# Marline encryption keys") {
        return Some(Protected::Keyring);
    }
    let lines = || head.split(|&byte| byte == b'\n');
    if lines().any(is_start_line) {
        return Some(Protected::NodeLog);
    }
    // The rows of tables and logs have arbitrary text, which must not make the whole file unreadable.
    let may_have_rows = has_name_of_table(path) && !head.starts_with(b"-----BEGIN ");
    if may_have_rows {
        return None;
    }
    if lines().any(begins_private_key) {
        return Some(Protected::PrivateKey);
    }
    lines().any(has_password).then_some(Protected::Password)
}

/// Whether a path leads to the data directory of any node.
pub fn is_data_directory(path: &Path) -> bool {
    let identity = path.join(IDENTITY);
    if !identity.is_file() {
        return false;
    }
    let mut head = Vec::new();
    let read = File::open(identity).and_then(|it| it.take(SIGNATURE_BYTES).read_to_end(&mut head));
    // The identity of a node with another account is unreadable.
    read.is_err() || is_stored_data(&head)
}

/// Whether the name is that of CSV, JSON, Parquet or a log, such as `access.log.2.gz` or `access.log-20260101`.
pub fn has_name_of_table(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut extensions = name.split('.').skip(1);
    if extensions.any(|it| it == "log" || it.starts_with("log-")) {
        return true;
    }
    let mut format = extension(path);
    if COMPRESSION_EXTENSIONS.contains(&format.as_str()) {
        format = extension(&path.with_extension(""));
    }
    TABLE_EXTENSIONS.contains(&format.as_str())
}

/// The last extension of a name, in lower case.
fn extension(path: &Path) -> String {
    let extension = path.extension().unwrap_or_default();
    extension.to_string_lossy().to_ascii_lowercase()
}

fn is_stored_data(head: &[u8]) -> bool {
    is_file_of_marline(head) || is_rdb(head) || is_append_only_file(head)
}

/// The name is followed by a letter for the kind, and by the format as a number of two bytes, which no text has.
fn is_file_of_marline(head: &[u8]) -> bool {
    matches!(head.strip_prefix(b"MARLINE"), Some([b'A'..=b'Z', _, 0, ..]))
}

/// The name and the version fill nine bytes. An opcode follows, which is not ASCII.
fn is_rdb(head: &[u8]) -> bool {
    let Some((signature, [0x80..=0xff, ..])) = head.split_at_checked(9) else {
        return false;
    };
    let version = signature
        .strip_prefix(b"REDIS")
        .or(signature.strip_prefix(b"VALKEY"));
    version.is_some_and(|it| it.iter().all(u8::is_ascii_digit))
}

/// Its first command selects a database. A line with a timestamp may precede that.
fn is_append_only_file(head: &[u8]) -> bool {
    let commands = match head.starts_with(b"#TS:") {
        true => after(head, b"\r\n").unwrap_or_default(),
        false => head,
    };
    commands.starts_with(b"*2\r\n$6\r\nSELECT\r\n")
}

/// Whether a node has logged this line at its start, as text or as JSON.
fn is_start_line(line: &[u8]) -> bool {
    let message = match line.first() {
        Some(b'[') => {
            after(line, b" INFO").and_then(|it| it.trim_ascii_start().strip_prefix(b"] "))
        }
        Some(b'{') => after(line, br#""message":""#),
        _ => None,
    };
    message
        .and_then(|it| it.strip_prefix(b"marline "))
        .and_then(|it| after(it, b" listens on "))
        .and_then(|it| after(it, b" (seed "))
        .is_some()
}

fn begins_private_key(line: &[u8]) -> bool {
    let label = line.trim_ascii_start().strip_prefix(b"-----BEGIN ");
    label.and_then(|it| after(it, b"PRIVATE KEY")).is_some()
}

/// Whether a line of `redis.conf` or of an ACL file has a password or its hash.
fn has_password(line: &[u8]) -> bool {
    let mut words = line
        .split(u8::is_ascii_whitespace)
        .filter(|it| !it.is_empty());
    match words.next() {
        // The name of the user precedes its rules.
        Some(b"user") => words.skip(1).any(is_password_rule),
        Some(directive) => PASSWORD_DIRECTIVES.contains(&directive) && words.next().is_some(),
        None => false,
    }
}

fn is_password_rule(word: &[u8]) -> bool {
    let rule = match word {
        [b'"' | b'\'', unquoted @ ..] => unquoted,
        _ => word,
    };
    match rule {
        [b'>', _, ..] => true,
        [b'#', hash @ ..] => {
            hash.iter().take_while(|it| it.is_ascii_hexdigit()).count() >= HASH_DIGITS
        }
        _ => false,
    }
}

/// The rest of a text after the first occurrence of a marker.
fn after<'t>(text: &'t [u8], marker: &[u8]) -> Option<&'t [u8]> {
    let start = memchr::memmem::find(text, marker)?;
    Some(&text[start + marker.len()..])
}
