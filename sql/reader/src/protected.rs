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
/// The extensions of the compressed files that queries and jobs read.
pub const COMPRESSION_EXTENSIONS: [&str; 4] = ["gz", "bz2", "xz", "zst"];
/// The directives of `redis.conf` whose value is a password.
const PASSWORD_DIRECTIVES: [&[u8]; 3] = [b"requirepass", b"masterauth", b"primaryauth"];
/// The hexadecimal digits of a password's hash in an ACL rule.
const HASH_DIGITS: usize = 64;
/// The first bytes of zip, 7z, rar and lz4.
const ARCHIVE_SIGNATURES: [&[u8]; 4] = [
    b"PK\x03\x04",
    b"7z\xbc\xaf",
    b"Rar!\x1a",
    b"\x04\x22\x4d\x18",
];
/// The signatures of POSIX's and GNU's tar, and their position in the header of a member.
const TAR_SIGNATURES: [&[u8]; 2] = [b"ustar\0", b"ustar  \0"];
const TAR_SIGNATURE_AT: usize = 257;
/// Each member of a tar archive begins at a multiple of this.
const TAR_BLOCK_BYTES: usize = 512;

/// What a file has that a user must not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protected {
    /// A log segment, a snapshot, a backup, an RDB file or an append-only file.
    StoredData,
    /// The encryption keys of a node.
    Keyring,
    /// The messages of a node, which name the keys and queries of all users.
    NodeLog,
    /// The messages of a worker, which quote the output of all users' jobs.
    WorkerLog,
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
    let has_stored_member = is_tar(head) && head.chunks(TAR_BLOCK_BYTES).any(is_stored_data);
    if is_stored_data(head) || has_stored_member {
        return Some(Protected::StoredData);
    }
    if head.starts_with(b"# Marline encryption keys") {
        return Some(Protected::Keyring);
    }
    let lines = || head.split(|&byte| byte == b'\n');
    let messages = || lines().filter_map(logged_message);
    if messages().any(is_start_of_node) {
        return Some(Protected::NodeLog);
    }
    if messages().any(is_start_of_worker) {
        return Some(Protected::WorkerLog);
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

/// Whether a file is an archive, whose members [`recognise`] cannot examine. It may have a whole data directory.
pub fn is_archive(head: &[u8]) -> bool {
    is_tar(head) || ARCHIVE_SIGNATURES.iter().any(|it| head.starts_with(it))
}

fn is_tar(head: &[u8]) -> bool {
    let signature = head.get(TAR_SIGNATURE_AT..).unwrap_or_default();
    TAR_SIGNATURES.iter().any(|it| signature.starts_with(it))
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

/// The message in a line that Marline may have logged at its start, as text or as JSON.
fn logged_message(line: &[u8]) -> Option<&[u8]> {
    match line.first() {
        Some(b'[') => {
            after(line, b" INFO").and_then(|it| it.trim_ascii_start().strip_prefix(b"] "))
        }
        Some(b'{') => after(line, br#""message":""#),
        _ => None,
    }
}

fn is_start_of_node(message: &[u8]) -> bool {
    message
        .strip_prefix(b"marline ")
        .and_then(|it| after(it, b" listens on "))
        .and_then(|it| after(it, b" (seed "))
        .is_some()
}

/// Whether this is the first message of a worker for jobs, or of one for a stream.
fn is_start_of_worker(message: &[u8]) -> bool {
    let offers_jobs = message
        .strip_prefix(b"offering '")
        .and_then(|it| after(it, b"' with "))
        .and_then(|it| after(it, b" slots"))
        .is_some();
    let reads_stream = message
        .strip_prefix(b"running '")
        .and_then(|it| after(it, b"' on the entries of "))
        .is_some();
    offers_jobs || reads_stream
}

fn begins_private_key(line: &[u8]) -> bool {
    let label = line.trim_ascii_start().strip_prefix(b"-----BEGIN ");
    label.and_then(|it| after(it, b"PRIVATE KEY")).is_some()
}

/// Whether a line of `redis.conf` or of an ACL file has a password or its hash.
fn has_password(line: &[u8]) -> bool {
    // A node accepts the name of a directive in any case, and `=` or `:` after it.
    let ends_name = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b'=' | b':');
    let mut parts = line.trim_ascii_start().splitn(2, ends_name);
    let (Some(directive), Some(value)) = (parts.next(), parts.next()) else {
        return false;
    };
    let mut words = value
        .split(u8::is_ascii_whitespace)
        .filter(|it| !it.is_empty());
    if directive.eq_ignore_ascii_case(b"user") {
        // The name of the user precedes its rules.
        return words.skip(1).any(is_password_rule);
    }
    let sets_password = PASSWORD_DIRECTIVES
        .iter()
        .any(|it| directive.eq_ignore_ascii_case(it));
    sets_password && words.next().is_some()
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
