//! The inputs of tasks: how sources become inputs, and how an input is stored in its task.

use std::collections::BTreeSet;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::entries::entries;
use super::files::{self, Decoding, FileRange};
use super::job::JobId;
use super::queue::{Queue, Unreadable};
use super::replies::lossy;
use crate::tools::resp;
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::encode::encode_request;

/// Keys of a task.
const KEYS_MAX: usize = 10_000;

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

impl Input {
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
                let kind = file.header_end.map_or("file", |_| "text");
                let mut words = vec![word(kind), file.path.as_os_str().as_bytes().to_vec()];
                words.extend(numbers.map(String::into_bytes));
                words.extend(file.header_end.map(|end| word(&end.to_string())));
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
            (b"file" | b"text", [path, bytes, changed, from, to, rest @ ..]) => {
                Some(Input::File(FileRange {
                    path: PathBuf::from(std::ffi::OsString::from_vec(path.clone())),
                    version: (number(bytes)?, text(changed)?.parse().ok()?),
                    from: number(from)?,
                    to: number(to)?,
                    header_end: match (kind.as_slice(), rest) {
                        (b"file", []) => None,
                        (b"text", [end]) => Some(number(end)?),
                        _ => return None,
                    },
                }))
            }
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
            Input::File(file) if file.is_whole() => file.path.display().to_string(),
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

/// Cuts the sources into tasks of about `split` bytes: patterns of files, directories, `keys:PREFIX`,
/// `strings:PREFIX` and `stream:KEY`.
///
/// # Errors
/// A source does not exist, `keys:` has a key that is not a string, or the cluster does not answer.
pub(super) fn plan(
    sources: &[String],
    split: u64,
    decoding: Decoding,
    queue: &mut Queue,
) -> Result<Vec<Input>, String> {
    let mut inputs = Vec::new();
    // Sources may overlap, and a shell replaces `logs/*` by a source for each name, also for a link to another one.
    let mut seen_keys = BTreeSet::new();
    let mut seen_streams = BTreeSet::new();
    let mut seen_files = BTreeSet::new();
    for source in sources {
        let no_input = || format!("{source}: there is no input");
        if let Some((kind @ ("keys" | "strings"), prefix)) = source.split_once(':') {
            let mut keys = scan(prefix, &["TYPE", "string"], queue)?;
            if keys.is_empty() {
                return Err(no_input());
            }
            if kind == "keys" {
                require_only_strings(prefix, &keys, queue)?;
            }
            keys.retain(|key| seen_keys.insert(key.clone()));
            inputs.extend(keys.chunks(KEYS_MAX).map(|it| Input::Keys(it.to_vec())));
        } else if let Some(key) = source.strip_prefix("stream:") {
            if seen_streams.insert(key) {
                inputs.push(stream(key, queue)?.ok_or_else(no_input)?);
            }
        } else {
            for path in files::find(source)? {
                let failed = |error| format!("{}: {error}", path.display());
                let file = path.metadata().map_err(failed)?;
                if seen_files.insert((file.dev(), file.ino())) {
                    let ranges = files::cut(&path, split, decoding).map_err(failed)?;
                    inputs.extend(ranges.into_iter().map(Input::File));
                }
            }
        }
    }
    Ok(inputs)
}

/// Fails if a key with this prefix has another type. `strings` is sorted.
fn require_only_strings(
    prefix: &str,
    strings: &[Vec<u8>],
    queue: &mut Queue,
) -> Result<(), String> {
    let mut others = scan(prefix, &[], queue)?;
    others.retain(|key| strings.binary_search(key).is_err());
    // Strings that were created between the two scans are among them.
    for keys in others.chunks(KEYS_MAX) {
        let found = queue.find_other_type(keys, Unreadable::Fails);
        if let Some(at) = found.map_err(|error| error.to_string())? {
            let key = String::from_utf8_lossy(&keys[at]);
            return Err(format!(
                "keys:{prefix}: the key '{key}' is not a string, so it has no line: choose a longer prefix, or write \
                 strings:{prefix} to omit other types"
            ));
        }
    }
    Ok(())
}

/// The sorted keys that begin with `prefix`. `filter`: further options of `SCAN`.
fn scan(prefix: &str, filter: &[&str], queue: &mut Queue) -> Result<Vec<Vec<u8>>, String> {
    let special = |c: char| {
        if "*?[]\\".contains(c) {
            format!("\\{c}")
        } else {
            c.to_string()
        }
    };
    let pattern = prefix.chars().map(special).collect::<String>() + "*";
    let (mut cursor, mut keys) = ("0".to_owned(), BTreeSet::new());
    loop {
        let command = ["SCAN", &cursor, "MATCH", &pattern, "COUNT", "1000"];
        let reply = queue.call(&[&command[..], filter].concat());
        let reply = reply.map_err(|error| error.to_string())?;
        if let Some((next, found)) = resp::cursor_and_strings(reply) {
            cursor = lossy(&next);
            keys.extend(found);
        }
        if cursor == "0" {
            return Ok(keys.into_iter().collect());
        }
    }
}

/// All entries of a stream, unless it is empty. Entries that are added later are not part of the input.
fn stream(key: &str, queue: &mut Queue) -> Result<Option<Input>, String> {
    let mut call = |args: &[&str]| queue.call(args).map_err(|error| format!("{key}: {error}"));
    let id = |reply| entries(reply).pop().map(|entry| entry.id);
    let first = id(call(&["XRANGE", key, "-", "+", "COUNT", "1"])?);
    let last = id(call(&["XREVRANGE", key, "+", "-", "COUNT", "1"])?);
    Ok(first.zip(last).map(|(first, last)| Input::Stream {
        key: key.as_bytes().to_vec(),
        first,
        last,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::job::Owner;

    #[test]
    fn inputs_are_equal_after_decoding() {
        for input in [
            Input::File(FileRange {
                path: PathBuf::from("/a b\n.log"),
                version: (1 << 40, -5),
                from: 7,
                to: 1 << 39,
                header_end: None,
            }),
            Input::File(FileRange {
                path: PathBuf::from("/a.csv"),
                version: (90, 5),
                from: 30,
                to: 60,
                header_end: Some(8),
            }),
            Input::Lines(b"a\r\n\0b".to_vec()),
            Input::Keys(vec![b"k 1".to_vec(), Vec::new()]),
            Input::Stream {
                key: b"events".to_vec(),
                first: "5".to_owned(),
                last: "9-3".to_owned(),
            },
            Input::Results(JobId::new("word-count", &Owner::of_user("ann-b@x:{1}"))),
        ] {
            assert_eq!(Input::decode(&input.encode()), Some(input));
        }
        assert_eq!(Input::decode(b"*1\r\n$5\r\nother\r\n"), None);
        assert_eq!(Input::decode(b"junk"), None);
    }
}
