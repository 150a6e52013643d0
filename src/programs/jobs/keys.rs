//! Stores lines `key TAB value` as keys.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::Failure;
use super::queue::{Queue, Unreadable};
use crate::client::builder::Builder;
use crate::text::BYTE_ORDER_MARK;

/// Keys that are stored at once.
const KEYS_MAX: usize = 500;
const PATIENCE: Duration = Duration::from_secs(60);

/// Stores each complete line that is written to it: the key after a prefix, and the value. A single word is a key
/// with an empty value, a blank line is skipped, and a line may end in CRLF. Storing the same lines again changes
/// nothing.
///
/// All lines are written twice. Until [`KeyWriter::begin_storing`] they are only checked, so that a line that is
/// refused leaves no keys.
#[derive(Debug)]
pub(super) struct KeyWriter {
    prefix: Vec<u8>,
    queue: Queue,
    line: Vec<u8>,
    /// The keys that were checked, and whether each has a value; `None` while the lines are stored.
    checked: Option<BTreeMap<Box<[u8]>, bool>>,
    pairs: Vec<Vec<u8>>,
}

impl KeyWriter {
    pub(super) fn new(prefix: &str, config: &Builder) -> Result<KeyWriter, Failure> {
        Ok(KeyWriter {
            prefix: prefix.as_bytes().to_vec(),
            queue: Queue::open(config, &Arc::new(AtomicBool::new(false)), PATIENCE)?,
            line: Vec::new(),
            checked: Some(BTreeMap::new()),
            pairs: Vec::new(),
        })
    }

    /// Ends the check: the lines that follow are stored.
    ///
    /// # Errors
    /// One of the keys has a value that is not a string.
    pub(super) fn begin_storing(&mut self) -> Result<(), Failure> {
        let checked = self.checked.take().unwrap_or_default();
        let mut keys = checked
            .keys()
            .map(|key| [&self.prefix[..], key].concat())
            .peekable();
        while keys.peek().is_some() {
            let keys = Vec::from_iter(keys.by_ref().take(KEYS_MAX));
            if let Some(at) = self.queue.find_other_type(&keys, Unreadable::Passes)? {
                return Err(Failure::error(format!(
                    "--into would replace the key '{}', which is not a string, so no key was stored: delete it, or \
                     choose another prefix",
                    String::from_utf8_lossy(&keys[at])
                )));
            }
        }
        Ok(())
    }

    fn add_line(&mut self) -> io::Result<()> {
        let line = std::mem::take(&mut self.line);
        let line = line.strip_suffix(b"\r").unwrap_or(&line);
        let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
        if line.iter().all(|byte| *byte == b' ') {
            return Ok(());
        }
        let tab = memchr::memchr(b'\t', line).unwrap_or(line.len());
        let has_other_separator =
            tab == line.len() && line.iter().any(|byte| b",; ".contains(byte));
        if has_other_separator {
            // Its value would become a part of its key.
            return Err(io::Error::other(
                "a line for --into has a blank, a comma or a semicolon, but no TAB: the program must print key TAB \
                 value, where the value may be empty",
            ));
        }
        let (key, value) = (&line[..tab], line.get(tab + 1..).unwrap_or_default());
        let Some(checked) = &mut self.checked else {
            self.pairs.push([&self.prefix, key].concat());
            self.pairs.push(value.to_vec());
            return Ok(());
        };
        // Equal values are refused too: they may be counts that have to be added.
        let has_value = !value.is_empty();
        let earlier = checked.insert(key.into(), has_value);
        if earlier.is_some_and(|had_value| had_value || has_value) {
            return Err(io::Error::other(format!(
                "several lines for --into have the key '{}', so no key was stored: name a program with --reduce \
                 that prints one line for each key",
                String::from_utf8_lossy(key)
            )));
        }
        Ok(())
    }
}

impl Write for KeyWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            let line = part.strip_suffix(b"\n");
            self.line.extend_from_slice(line.unwrap_or(part));
            if line.is_some() {
                self.add_line()?;
            }
            if self.pairs.len() >= 2 * KEYS_MAX {
                self.flush()?;
            }
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let pairs = std::mem::take(&mut self.pairs);
        match pairs.is_empty() {
            true => Ok(()),
            false => self.queue.set_all(&pairs).map_err(io::Error::other),
        }
    }
}
