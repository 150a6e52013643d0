//! A command that runs without the store, on references to the values of its keys. So any thread can run it.

use std::collections::BTreeMap;

use marline_documents::json::answer::Answer;
use marline_documents::json::patch::Patch;

use super::{BUILT, check_patch, run, tree_of, write_answer};
use crate::command::modules::json;
use crate::command::op::Encoding;
use crate::shared::{SHARED_BYTES_MIN, Shared, SharedSlice};
use crate::store::memory::entry::INLINE_BYTES_MAX;
use crate::store::modules::Rejection;
use crate::store::modules::key::Stored;
use crate::store::stored_key::StoredKey;
use crate::store::structures::large::Large;
use crate::store::{Entry, WRONG_TYPE, working};
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::OwnedArgs;

/// The value of a key at one moment. Later changes of the key copy what it shares with the store.
pub enum Version {
    /// The key does not exist.
    Missing,
    /// It has another type.
    Other,
    /// It has a document of this encoding, with these bytes or else these records.
    Document(Encoding, Shared, Option<Large>),
}

impl Version {
    /// The version of an entry. `bytes`: its value, if that [is flat](Self::is_flat).
    pub fn of(stored: Option<StoredKey<'_>>, bytes: Option<Shared>) -> Version {
        match stored {
            None => Version::Missing,
            Some(it) if !is_document(it) => Version::Other,
            Some(it) => Version::Document(
                it.encoding,
                bytes.unwrap_or_else(|| Vec::new().into()),
                it.read().large.cloned(),
            ),
        }
    }

    /// Whether a key has a document in contiguous bytes.
    pub fn is_flat(stored: StoredKey<'_>) -> bool {
        is_document(stored) && !stored.encoding.is_tree()
    }

    fn stored(&self) -> Result<Option<Stored<'_>>, Rejection> {
        match self {
            Version::Missing => Ok(None),
            Version::Other => Err(WRONG_TYPE.into()),
            Version::Document(encoding, value, large) => Ok(Some(Stored::of(Entry {
                value,
                expire_at_ms: None,
                encoding: *encoding,
                large: large.as_ref(),
                continues: false,
            }))),
        }
    }
}

fn is_document(stored: StoredKey<'_>) -> bool {
    stored.module_head() == Some(&[json::TYPE.number])
}

/// The part of a command for one key.
pub struct Part {
    /// The key.
    pub key: Box<[u8]>,
    version: Version,
    patch: Option<Vec<u8>>,
    /// The records of the new document, if the patch sets a large one.
    tree: Option<Large>,
}

impl Part {
    /// The most bytes that one takes besides its key and arguments: a short value is copied.
    pub const BYTES_MAX: usize = size_of::<Part>() + 2 * INLINE_BYTES_MAX;

    /// A part that has not run.
    pub fn new(key: &[u8], version: Version) -> Part {
        Part {
            key: key.into(),
            version,
            patch: None,
            tree: None,
        }
    }

    /// If it changes its key: passes the patch to `apply`, which then needs no time for a new large document.
    pub fn with_patch(&self, apply: impl FnOnce(&[u8])) {
        if let Some(patch) = &self.patch {
            BUILT.set(self.tree.clone());
            apply(patch);
            BUILT.take();
        }
    }
}

/// A command, with the versions of its keys.
pub struct Detached {
    /// The code of its operation.
    pub operation: u8,
    /// The arguments after each key of a write, or those for all keys of a read.
    pub args: Vec<OwnedArgs>,
    /// One for each key.
    pub parts: Vec<Part>,
}

/// The reply of a command that has not failed.
pub enum Output {
    /// A string.
    Text(Shared),
    /// Any other reply, encoded.
    Encoded(Vec<u8>),
    /// It exceeds the limit of replies. The patches still count.
    TooLong,
}

impl Detached {
    fn name(&self) -> &'static str {
        json::TYPE.operations[usize::from(self.operation)]
    }

    /// Computes the patches, and a reply of at most `bytes_max` bytes.
    ///
    /// # Errors
    /// The reply of a command that fails. No patch counts then.
    pub fn run(&mut self, format: ReplyFormat, bytes_max: usize) -> Result<Output, Rejection> {
        let (mut out, name) = (Vec::new(), self.name());
        let (mut reply, mut planned) = (
            Reply::new(&mut out, format).with_bytes_max(bytes_max),
            BTreeMap::new(),
        );
        match name {
            "json.mget" => reply.array(self.parts.len()),
            "json.mset" => reply.ok(),
            _ => {}
        }
        for (part, args) in self.parts.iter_mut().zip(self.args.iter().cycle()) {
            let call = json::TYPE.call(self.operation, args.args());
            if name == "json.mget" {
                match run(part.version.stored().unwrap_or(None), call, format) {
                    Ok(outcome) => {
                        if let Answer::Bulk(text) = &outcome.answer {
                            // The buffer may double.
                            working::ask(2 * (reply.len() + text.len()))?;
                        }
                        write_answer(&outcome.answer, &mut reply);
                    }
                    Err(text) => reply.error(&text),
                }
                if reply.is_over_limit() {
                    break;
                }
                continue;
            }
            let stored = part.version.stored()?;
            let outcome = run(stored, call, format)?;
            if let Some(patch) = outcome.patch {
                let bytes = planned.entry(&part.key).or_default();
                check_patch((stored, *bytes), call, &patch)?;
                *bytes += patch.len();
                (part.tree, part.patch) = (Patch::new_root(&patch).and_then(tree_of), Some(patch));
            }
            match outcome.answer {
                _ if name == "json.mset" => {}
                Answer::Bulk(mut text)
                    if matches!(format, ReplyFormat::Resp2 | ReplyFormat::Resp3) =>
                {
                    text.shrink_to_fit();
                    return Ok(Output::Text(text.into()));
                }
                answer => write_answer(&answer, &mut reply),
            }
        }
        if reply.is_over_limit() {
            return Ok(Output::TooLong);
        }
        working::ask(out.len())?;
        Ok(Output::Encoded(out))
    }

    /// Whether one of its parts would have the same result for this key.
    pub fn holds_for(&self, part: &Part, stored: Option<StoredKey<'_>>) -> bool {
        // Only the path `$` lets these commands set the root, whatever the document is.
        let sets_root = matches!(self.name(), "json.set" | "json.mset")
            && part.patch.as_deref().and_then(Patch::new_root).is_some();
        match (&part.version, stored) {
            (Version::Missing, None) => true,
            (Version::Other, Some(it)) => !is_document(it),
            (Version::Document(..), Some(it)) if sets_root => is_document(it),
            (Version::Document(.., Some(old)), Some(it)) => {
                (it.read().large).is_some_and(|it| it.items.is_same(&old.items))
            }
            (Version::Document(encoding, old, None), Some(it)) => {
                it.encoding == *encoding && *it.read().value == **old
            }
            _ => false,
        }
    }
}

impl Output {
    /// Sends it.
    pub fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Output::Text(text) if reply.shares_values() && text.len() >= SHARED_BYTES_MIN => {
                reply.shared(SharedSlice::new(text.clone(), 0..text.len()));
            }
            Output::Text(text) => reply.bulk(text),
            Output::Encoded(bytes) if reply.total_len() + bytes.len() <= reply.bytes_max() => {
                reply.raw(bytes);
            }
            Output::Encoded(_) | Output::TooLong => reply.omit(),
        }
    }
}
