//! What the tools that need no running node have in common: command line, keyrings and verdicts.
//!
//! The tools open files like a node: the directory is locked, and a keyring must be private. `check` also loads
//! shards like a node at startup, so that a node can start from everything that it accepts. Results are printed to
//! stdout, one on a line, and errors of the tool itself to stderr.
//!
//! Exit codes: 0 intact, or done; 1 damaged, or failed; 2 wrong usage.
//!
//! Deliberately absent: repair. Damaged data is replaced by a backup, see `marline import`.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use getopts::{Matches, Options};

use super::output::{print_error, print_report};
use super::{EXIT_ERROR, EXIT_OK, EXIT_USAGE};
use crate::directory::opening;
use crate::disk::Disk;
use crate::disk::encryption::{KEY_BYTES, Keyring};
use crate::disk::header::{HEADER_BYTES, Header, Kind};
use crate::store::damaged::DamagedKey;
use crate::wire::quote;

/// Receives the lines that a tool prints.
pub type Output<'o> = &'o mut dyn FnMut(&str);

/// The result of verifying files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// All data is intact.
    Intact,
    /// All checksums are valid. Encrypted files were not decrypted, because there is no keyring.
    NotDecrypted,
    /// A file is damaged, or its key is not in the keyring.
    Damaged,
}

impl Verdict {
    pub(super) fn exit_code(self) -> i32 {
        match self {
            Verdict::Intact | Verdict::NotDecrypted => EXIT_OK,
            Verdict::Damaged => EXIT_ERROR,
        }
    }
}

/// Why a tool ends early. The operator `?` turns any other error into `Failed`.
pub(super) enum ToolError {
    Usage(String),
    Failed(String),
}

impl<E: Display> From<E> for ToolError {
    fn from(error: E) -> ToolError {
        ToolError::Failed(error.to_string())
    }
}

pub(super) fn usage_error(reason: impl Display) -> ToolError {
    ToolError::Usage(reason.to_string())
}

/// Parses the command line of `marline TOOL`, runs `body`, prints its error, and returns the exit code.
pub(super) fn run_tool(
    tool: &'static str,
    usage: &str,
    grammar: &Options,
    args: &[String],
    body: fn(&CommandLine) -> Result<i32, ToolError>,
) -> i32 {
    let result = match grammar.parse(args) {
        Ok(matches) if matches.opt_present("help") => {
            print(&grammar.usage(usage));
            Ok(EXIT_OK)
        }
        Ok(matches) => body(&CommandLine { matches, tool }),
        Err(error) => Err(usage_error(error)),
    };
    match result {
        Ok(code) => code,
        Err(ToolError::Usage(reason)) => {
            print_error(tool, &format!("{reason}\nTry: marline {tool} --help"));
            EXIT_USAGE
        }
        Err(ToolError::Failed(reason)) => {
            print_error(tool, &reason);
            EXIT_ERROR
        }
    }
}

/// The command line of a tool.
pub(super) struct CommandLine {
    pub(super) matches: Matches,
    pub(super) tool: &'static str,
}

impl CommandLine {
    /// The only argument that is not an option.
    pub(super) fn argument(&self, name: &str) -> Result<PathBuf, ToolError> {
        match self.matches.free.as_slice() {
            [argument] => Ok(PathBuf::from(argument)),
            _ => Err(usage_error(format!("expected one argument: {name}"))),
        }
    }

    /// Opens the keyrings that are given.
    pub(super) fn keyrings(&self) -> Result<Vec<Arc<Keyring>>, String> {
        open_keyrings(&self.matches.opt_strs("encryption-keys"))
    }

    /// Prints a warning to stderr.
    pub(super) fn warn(&self, text: &str) {
        print_error(self.tool, &format!("warning: {text}"));
    }
}

/// Opens existing keyrings.
pub(super) fn open_keyrings(paths: &[impl AsRef<Path>]) -> Result<Vec<Arc<Keyring>>, String> {
    let open = |path: &Path| Ok(opening::open_keyring(path, false, 0)?.keyring);
    paths.iter().map(AsRef::as_ref).map(open).collect()
}

/// Prints a line of a [report](print_report).
pub(super) fn print(line: &str) {
    print_report(&format!("{}\n", line.trim_end()));
}

/// Whether a file can be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyStatus {
    /// The file is not encrypted, or its key is in the keyring.
    Available,
    /// The file is encrypted, and there is no keyring.
    NoKeyring,
    /// The key with this id is not in the keyring.
    Missing(u32),
}

impl KeyStatus {
    /// The status of a segment, snapshot or backup. A file without a valid header is available, so that reading it
    /// reports the damage.
    pub(super) fn of(
        disk: &dyn Disk,
        name: &str,
        kind: Kind,
        keyring: Option<&Keyring>,
    ) -> KeyStatus {
        let mut bytes = [0; HEADER_BYTES];
        let length = disk.read(name, 0, &mut bytes).unwrap_or(0);
        let header = Header::decode(&bytes[..length], kind, name);
        let id = header.map_or(0, |header| header.key_id);
        match keyring {
            _ if id == 0 || secret(keyring, id).is_some() => KeyStatus::Available,
            None => KeyStatus::NoKeyring,
            Some(_) => KeyStatus::Missing(id),
        }
    }
}

pub(super) fn secret(keyring: Option<&Keyring>, id: u32) -> Option<[u8; KEY_BYTES]> {
    keyring?.secret(id)
}

/// The encryption of a file, as printed.
pub(super) fn key_text(id: u32) -> String {
    match id {
        0 => "plain".to_owned(),
        id => format!("key {id}"),
    }
}

/// A key whose cold value is lost, as printed.
pub(super) fn damaged_key_text(DamagedKey { db, key, damage }: &DamagedKey) -> String {
    let mut quoted = Vec::new();
    quote::quoted(key, &mut quoted);
    format!(
        "key {} in database {db}: {damage}",
        String::from_utf8_lossy(&quoted)
    )
}
