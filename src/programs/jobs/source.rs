//! Writes the input of a task to its program.
//!
//! Errors of the kind [`ErrorKind::InvalidData`] would occur again on every machine.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};

use super::entries::entries;
use super::files::FileRange;
use super::input::Input;
use super::queue::Queue;
use super::results::Results;
use crate::wire::decode::Value;

/// Bytes of a file that are read at once.
const READ_BYTES: usize = 1 << 20;
/// Keys that are read at once.
const KEYS_MAX: usize = 500;

/// Writes the input. `file` is the open file of an [`Input::File`]. `connect` opens a connection for inputs that are in
/// the cluster. Each key and each entry of a stream is one call of `out`.
pub(super) fn write(
    input: &Input,
    file: Option<&File>,
    connect: impl FnOnce() -> io::Result<Queue>,
    out: &mut impl Write,
) -> io::Result<()> {
    match input {
        Input::File(range) => {
            let file = file.ok_or_else(|| io::Error::other("the file is not open"))?;
            write_file(range, file, out)
        }
        Input::Lines(lines) => out.write_all(lines),
        Input::Keys(keys) => write_values(keys, &mut connect()?, out),
        Input::Stream { key, first, last } => write_entries(key, first, last, &mut connect()?, out),
        Input::Results(job) => {
            let (mut queue, mut results) = (connect()?, Results::new(job));
            let state = queue
                .job(job)
                .map_err(io::Error::other)?
                .unwrap_or_default();
            if !state.is_complete() || state.is_cancelled() {
                return Err(invalid(format!(
                    "{}: it has no complete results",
                    job.as_str()
                )));
            }
            while results.next() < state.number("tasks") {
                let result = results.wait(&mut queue).map_err(io::Error::other)?;
                if let Some(output) = result.map(|result| result.output.map_err(invalid)) {
                    results.write(&output?, &mut queue, out)?;
                }
            }
            Ok(())
        }
    }
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason.into())
}

fn write_file(range: &FileRange, file: &File, out: &mut impl Write) -> io::Result<()> {
    range.check(file)?;
    let mut lines = range.open(file)?;
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match lines.read(&mut buffer) {
            Ok(0) => return range.check(file),
            Ok(count) => out.write_all(&buffer[..count])?,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Writes a line for each string: its key, TAB, its value.
fn write_values(keys: &[Vec<u8>], queue: &mut Queue, out: &mut impl Write) -> io::Result<()> {
    for keys in keys.chunks(KEYS_MAX) {
        let words = [&[b"MGET".to_vec()], keys].concat();
        let Value::Array(values) = queue.call(&words).map_err(io::Error::other)? else {
            return Err(io::Error::other("unexpected reply to MGET"));
        };
        for (key, value) in keys.iter().zip(values) {
            // Deleted since the job was started, or not a string.
            let Value::Bulk(value) = value else {
                continue;
            };
            // A CR before the end of the line would be read as a part of that end.
            let has_lines =
                key.contains(&b'\n') || value.contains(&b'\n') || value.ends_with(b"\r");
            let shown = String::from_utf8_lossy(key);
            if has_lines {
                return Err(invalid(format!(
                    "the key or value of '{shown}' has several lines"
                )));
            }
            if key.contains(&b'\t') {
                return Err(invalid(format!(
                    "the key '{shown}' has a TAB, which would separate it from its value"
                )));
            }
            out.write_all(&[key, b"\t".as_slice(), &value, b"\n"].concat())?;
        }
    }
    Ok(())
}

/// Writes a line for each entry: its field `line`, or all names and values, separated by TAB.
fn write_entries(
    key: &[u8],
    first: &str,
    last: &str,
    queue: &mut Queue,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut start = first.to_owned();
    loop {
        let words = [
            b"XRANGE",
            key,
            start.as_bytes(),
            last.as_bytes(),
            b"COUNT",
            b"1000",
        ];
        let reply @ Value::Array(_) = queue.call(&words).map_err(io::Error::other)? else {
            return Err(io::Error::other("unexpected reply to XRANGE"));
        };
        let mut end = None;
        for entry in entries(reply) {
            out.write_all(&entry.line)?;
            end = Some(entry.id);
        }
        // No range can begin after the highest possible id.
        match end.filter(|id| id != last) {
            Some(id) => start = format!("({id}"),
            None => return Ok(()),
        }
    }
}
