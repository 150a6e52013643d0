//! The inputs of tasks: how files, stdin, keys and streams are cut, and how an input is stored in its task.
//!
//! A line belongs to the range in which it begins, so that files are cut without being read.

use std::fs::{self, Metadata};
use std::io::{self, BufRead, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::job::JobId;
use super::queue::Queue;
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::encode::encode_request;

/// Endings of compressed files, which cannot be cut. Only the first kind is decompressed for the program.
const COMPRESSED: [&str; 7] = ["gz", "bz2", "xz", "zst", "lz4", "zip", "7z"];
/// Keys of a task.
const KEYS_MAX: usize = 10_000;
/// Entries of a stream that a task has on average.
const ENTRIES: u64 = 10_000;
/// Longest line of stdin.
pub(super) const LINE_BYTES_MAX: usize = 64 << 20;

/// The input of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Input {
    /// The lines of a file that begin in a range.
    File(FileRange),
    /// These lines.
    Lines(Vec<u8>),
    /// The values of these keys.
    Keys(Vec<Vec<u8>>),
    /// The entries of a stream from one id to another, both included.
    Stream {
        key: Vec<u8>,
        first: String,
        last: String,
    },
    /// The results of a job.
    Results(JobId),
}

/// A part of a file, which must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FileRange {
    pub(super) path: PathBuf,
    /// Length and time of the last change, in seconds since the Unix epoch.
    pub(super) version: (u64, i64),
    pub(super) from: u64,
    pub(super) to: u64,
}

/// What identifies the content of a file.
pub(super) fn version(file: &Metadata) -> (u64, i64) {
    (file.len(), file.mtime())
}

impl Input {
    /// Whether it is a part of this file, under any of its names.
    pub(super) fn is_part_of(&self, path: &Path) -> bool {
        let Input::File(range) = self else {
            return false;
        };
        let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        identity(path).is_some_and(|it| identity(&range.path) == Some(it))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let word = |text: &str| text.as_bytes().to_vec();
        let words = match self {
            Input::File(file) => {
                let (bytes, changed) = file.version;
                let numbers = [
                    bytes.to_string(),
                    changed.to_string(),
                    file.from.to_string(),
                    file.to.to_string(),
                ];
                let mut words = vec![word("file"), file.path.as_os_str().as_bytes().to_vec()];
                words.extend(numbers.map(String::into_bytes));
                words
            }
            Input::Lines(lines) => vec![word("lines"), lines.clone()],
            Input::Keys(keys) => [&[word("keys")], keys.as_slice()].concat(),
            Input::Stream { key, first, last } => {
                vec![word("stream"), key.clone(), word(first), word(last)]
            }
            Input::Results(job) => vec![word("results"), word(job.as_str())],
        };
        let mut encoded = Vec::new();
        encode_request(&words, &mut encoded);
        encoded
    }

    /// Returns `None` if the input was encoded by another version.
    pub(super) fn decode(encoded: &[u8]) -> Option<Input> {
        let mut decoder = Decoder::new(Limits::default());
        decoder.feed(encoded);
        let Ok(Some(Value::Array(words))) = decoder.next_value() else {
            return None;
        };
        let words = words.into_iter().map(|word| match word {
            Value::Bulk(text) => text,
            _ => Vec::new(),
        });
        let mut words: Vec<Vec<u8>> = words.collect();
        let kind = (!words.is_empty()).then(|| words.remove(0))?;
        let text = |word: &Vec<u8>| str::from_utf8(word).ok().map(str::to_owned);
        let number = |word: &Vec<u8>| str::from_utf8(word).ok()?.parse().ok();
        match (kind.as_slice(), words.as_slice()) {
            (b"file", [path, bytes, changed, from, to]) => Some(Input::File(FileRange {
                path: PathBuf::from(std::ffi::OsString::from_vec(path.clone())),
                version: (number(bytes)?, text(changed)?.parse().ok()?),
                from: number(from)?,
                to: number(to)?,
            })),
            (b"lines", [lines]) => Some(Input::Lines(lines.clone())),
            (b"keys", _) => Some(Input::Keys(words)),
            (b"stream", [key, first, last]) => Some(Input::Stream {
                key: key.clone(),
                first: text(first)?,
                last: text(last)?,
            }),
            (b"results", [job]) => JobId::parse(&text(job)?).ok().map(Input::Results),
            _ => None,
        }
    }

    /// Whether it is read from keys that the submitter has chosen.
    pub(super) fn names_keys(&self) -> bool {
        matches!(self, Input::Keys(_) | Input::Stream { .. })
    }

    /// The input for people.
    pub(super) fn describe(&self) -> String {
        match self {
            Input::File(file) if (file.from, file.to) == (0, file.version.0) => {
                file.path.display().to_string()
            }
            Input::File(file) => format!(
                "{}, bytes {} to {}",
                file.path.display(),
                file.from,
                file.to
            ),
            Input::Lines(lines) => format!("{} bytes of stdin", lines.len()),
            Input::Keys(keys) => format!("{} keys", keys.len()),
            Input::Stream { key, first, last } => {
                format!(
                    "entries {first} to {last} of {}",
                    String::from_utf8_lossy(key)
                )
            }
            Input::Results(job) => format!("results of {}", job.as_str()),
        }
    }
}

/// Cuts the sources into tasks of about `split` bytes: patterns of files, directories, `keys:PREFIX` and `stream:KEY`.
///
/// # Errors
/// A source does not exist, or the cluster does not answer.
pub(super) fn plan(
    sources: &[String],
    split: u64,
    queue: &mut Queue,
) -> Result<Vec<Input>, String> {
    let mut inputs = Vec::new();
    for source in sources {
        let before = inputs.len();
        if let Some(prefix) = source.strip_prefix("keys:") {
            inputs.extend(keys(prefix, queue)?);
        } else if let Some(key) = source.strip_prefix("stream:") {
            inputs.extend(stream(key, queue)?);
        } else {
            for path in files(source)? {
                cut(&path, split, &mut inputs)
                    .map_err(|error| format!("{}: {error}", path.display()))?;
            }
        }
        if inputs.len() == before {
            return Err(format!("{source}: there is no input"));
        }
    }
    Ok(inputs)
}

/// The files of a pattern, in the order of their names; with all files in a directory and below it.
fn files(pattern: &str) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    // A file whose name has the characters of patterns is found by its name.
    if fs::exists(pattern).unwrap_or_default() {
        add_files(Path::new(pattern), &mut files)?;
        return Ok(files);
    }
    let paths = glob::glob(pattern).map_err(|error| format!("{pattern}: {error}"))?;
    for path in paths {
        add_files(&path.map_err(|error| error.to_string())?, &mut files)?;
    }
    match files.is_empty() {
        true => Err(format!("{pattern}: there is no such file")),
        false => Ok(files),
    }
}

fn add_files(path: &Path, files: &mut Vec<PathBuf>) -> Result<(), String> {
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    if !path.is_dir() {
        files.push(path.canonicalize().map_err(failed)?);
        return Ok(());
    }
    let entries = fs::read_dir(path).map_err(failed)?;
    let entries = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut entries: Vec<PathBuf> = entries.collect::<Result<_, _>>().map_err(failed)?;
    entries.sort();
    entries.iter().try_for_each(|entry| add_files(entry, files))
}

/// Adds the tasks of a file: ranges of equal length, or the whole file if it is compressed.
fn cut(path: &Path, split: u64, inputs: &mut Vec<Input>) -> io::Result<()> {
    let file = fs::metadata(path)?;
    if !file.is_file() {
        return Err(io::Error::other(
            "it is not a regular file; --input - reads stdin",
        ));
    }
    let version = version(&file);
    let count = match path.extension().and_then(|ending| ending.to_str()) {
        Some(ending) if COMPRESSED.contains(&ending) => 1,
        _ => file.len().div_ceil(split).max(1),
    };
    let position =
        |part: u64| (u128::from(file.len()) * u128::from(part) / u128::from(count)) as u64;
    inputs.extend((0..count).map(|part| {
        Input::File(FileRange {
            path: path.to_owned(),
            version,
            from: position(part),
            to: position(part + 1),
        })
    }));
    Ok(())
}

fn keys(prefix: &str, queue: &mut Queue) -> Result<Vec<Input>, String> {
    let special = |c: char| {
        if "*?[]\\".contains(c) {
            format!("\\{c}")
        } else {
            c.to_string()
        }
    };
    let pattern = prefix.chars().map(special).collect::<String>() + "*";
    let (mut cursor, mut keys) = ("0".to_owned(), std::collections::BTreeSet::new());
    loop {
        let reply = queue.call(&["SCAN", &cursor, "MATCH", &pattern, "COUNT", "1000"]);
        let reply = reply.map_err(|error| error.to_string())?;
        if let Value::Array(reply) = reply
            && let [next, Value::Array(found)] = &reply[..]
        {
            next.text().unwrap_or("0").clone_into(&mut cursor);
            keys.extend(found.iter().filter_map(|key| match key {
                Value::Bulk(key) => Some(key.clone()),
                _ => None,
            }));
        }
        if cursor == "0" {
            let keys: Vec<Vec<u8>> = keys.into_iter().collect();
            return Ok(keys
                .chunks(KEYS_MAX)
                .map(|keys| Input::Keys(keys.to_vec()))
                .collect());
        }
    }
}

/// Cuts a stream into periods of equal length. Entries that are added later are not part of them.
fn stream(key: &str, queue: &mut Queue) -> Result<Vec<Input>, String> {
    let mut call = |args: &[&str]| queue.call(args).map_err(|error| format!("{key}: {error}"));
    let Value::Int(count) = call(&["XLEN", key])? else {
        return Ok(Vec::new());
    };
    let id = |reply: Value| match reply {
        Value::Array(entries) => match entries.into_iter().next() {
            Some(Value::Array(entry)) => Some(entry.first()?.text()?.to_owned()),
            _ => None,
        },
        _ => None,
    };
    let first = id(call(&["XRANGE", key, "-", "+", "COUNT", "1"])?);
    let last = id(call(&["XREVRANGE", key, "+", "-", "COUNT", "1"])?);
    let (Some(first), Some(last)) = (first, last) else {
        return Ok(Vec::new());
    };
    let ms = |id: &str| {
        id.split('-')
            .next()
            .and_then(|ms| ms.parse::<u64>().ok())
            .unwrap_or_default()
    };
    let (begin, end) = (ms(&first), ms(&last));
    let parts = count
        .unsigned_abs()
        .div_ceil(ENTRIES)
        .clamp(1, end - begin + 1);
    let position = |part: u64| begin + (end - begin + 1) * part / parts;
    let range = |part: u64| Input::Stream {
        key: key.as_bytes().to_vec(),
        first: position(part).to_string(),
        last: match part + 1 == parts {
            true => last.clone(),
            false => (position(part + 1) - 1).to_string(),
        },
    };
    Ok((0..parts).map(range).collect())
}

/// Reads at least one line, and until `split` bytes; empty at the end.
///
/// # Errors
/// The input cannot be read, or a line is longer than [`LINE_BYTES_MAX`].
pub(super) fn read_block(input: &mut impl BufRead, split: u64) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    input.by_ref().take(split).read_to_end(&mut block)?;
    if !block.is_empty() && block.last() != Some(&b'\n') {
        input
            .by_ref()
            .take(LINE_BYTES_MAX as u64)
            .read_until(b'\n', &mut block)?;
    }
    let last =
        memchr::memrchr(b'\n', &block[..block.len().saturating_sub(1)]).map_or(0, |at| at + 1);
    match block.len() - last > LINE_BYTES_MAX {
        true => Err(io::Error::other(format!(
            "a line is longer than {} MiB",
            LINE_BYTES_MAX >> 20
        ))),
        false => Ok(block),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_equal_after_decoding() {
        for input in [
            Input::File(FileRange {
                path: PathBuf::from("/a b\n.log"),
                version: (1 << 40, -5),
                from: 7,
                to: 1 << 39,
            }),
            Input::Lines(b"a\r\n\0b".to_vec()),
            Input::Keys(vec![b"k 1".to_vec(), Vec::new()]),
            Input::Stream {
                key: b"events".to_vec(),
                first: "5".to_owned(),
                last: "9-3".to_owned(),
            },
            Input::Results(JobId::new("word-count")),
        ] {
            assert_eq!(Input::decode(&input.encode()), Some(input));
        }
        assert_eq!(Input::decode(b"*1\r\n$5\r\nother\r\n"), None);
        assert_eq!(Input::decode(b"junk"), None);
    }

    #[test]
    fn blocks_of_stdin_end_with_a_line() {
        let mut stdin = &b"one\ntwo\nthree\nfour"[..];
        let mut blocks = Vec::new();
        loop {
            let block = read_block(&mut stdin, 5).unwrap();
            if block.is_empty() {
                break;
            }
            blocks.push(String::from_utf8(block).unwrap());
        }
        assert_eq!(blocks, ["one\ntwo\n", "three\n", "four"]);
    }
}
