//! The history of the shell: `$XDG_STATE_HOME/marline/history`, one line for each command.
//!
//! Each line is appended when it is entered. Several shells can therefore share the file, and a killed shell loses
//! nothing. Lines that may contain secrets are not stored. If the file cannot be read or written, the shell works
//! without a stored history.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

/// Number of lines that a shell loads. A file with twice as many is truncated to it.
const LINES_MAX: usize = 1000;
const OWNER_ONLY: u32 = 0o600;

/// The open history file.
#[derive(Debug)]
pub(super) struct History {
    file: Option<File>,
}

impl History {
    /// Opens the history, and returns its last lines, the oldest first.
    pub(super) fn open() -> (History, Vec<String>) {
        let Some(path) = path() else {
            return (History { file: None }, Vec::new());
        };
        let text = fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let kept = &lines[lines.len().saturating_sub(LINES_MAX)..];
        let mut appending = OpenOptions::new();
        appending.append(true).create(true).mode(OWNER_ONLY);
        let mut file = path
            .parent()
            .and_then(|folder| fs::create_dir_all(folder).ok())
            .and_then(|()| appending.open(&path).ok());
        if lines.len() >= 2 * LINES_MAX
            && let Some(file) = &mut file
        {
            let mut truncated = kept.join("\n");
            truncated.push('\n');
            let _ = file
                .set_len(0)
                .and_then(|()| file.write_all(truncated.as_bytes()));
        }
        let kept = kept.iter().map(|&line| line.to_owned()).collect();
        (History { file }, kept)
    }

    /// Appends a line.
    pub(super) fn add(&mut self, line: &str) {
        if let Some(file) = &mut self.file {
            let _ = file.write_all(format!("{line}\n").as_bytes());
        }
    }
}

fn path() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let state = variable("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .or_else(|| Some(PathBuf::from(variable("HOME")?).join(".local/state")))?;
    Some(state.join("marline").join("history"))
}

/// Whether a line may contain a password.
pub(super) fn is_secret(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    let mut words = line.split_whitespace();
    match words.next() {
        Some("auth" | "acl" | "migrate") => true,
        Some("hello") => words.any(|word| word == "auth"),
        Some("config") => line.contains("pass") || line.contains("masterauth"),
        Some(first) => first.contains("auth"),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_passwords_are_secret() {
        for line in [
            "AUTH hunter2",
            " auth me hunter2",
            "hello 3 AUTH me hunter2",
            "acl setuser me >hunter2",
            "CONFIG SET requirepass hunter2",
            "\"auth\" hunter2",
        ] {
            assert!(is_secret(line), "{line}");
        }
        for line in ["", "get k", "set author x", "hello 3", "config get port"] {
            assert!(!is_secret(line), "{line}");
        }
    }
}
