//! Indexes follow the spills and loads of their documents, and keep the cold ones readable.
//!
//! ```text
//!   a spill or a load ─▶ marked key ─▶ revised document, with the same postings ─▶ a merge frees the former one
//! ```
//!
//! Compaction knows only the stubs of the store, which an index follows with a delay. So each view has a reader, and so
//! has each change with a cold document until it is built.

use std::sync::Arc;

use marline_indexes::search::cold::Reader;
use marline_indexes::search::document::Document;
use marline_indexes::search::tail::Change;

use super::state::{Cause, Indexing};
use crate::command::op::{Encoding, ValueType};
use crate::disk::values::ValueFiles;
use crate::store::databases::Databases;
use crate::store::memory::usage::Usage;
use crate::store::structures::dict::Dict;
use crate::store::visit::Visit;

fn begin_reader(files: &Arc<ValueFiles>) -> Reader {
    Arc::new(files.begin_reader())
}

impl Indexing {
    /// Whether a hash with this key has to stay in memory, because an index reads its vectors from there.
    pub(in crate::store) fn needs_hot(&self, key: &[u8]) -> bool {
        self.prefixes.of(key).any(|it| it.needing_hot > 0)
    }

    /// Marks a key whose value stays the same, unless a write has marked it.
    pub(super) fn mark_relocated(&mut self, key: &[u8]) {
        if self.prefixes.of(key).next().is_some() {
            self.marked.entry(key.into()).or_insert(Cause::Relocation);
        }
    }
}

impl Dict {
    /// Follows the spill or the load of a value with this encoding.
    pub(in crate::store) fn note_relocation(&mut self, key: &[u8], encoding: Encoding) {
        if let Some(indexing) = &mut self.indexing
            && matches!(encoding.value_type(), ValueType::Hash | ValueType::Module)
        {
            indexing.mark_relocated(key);
        }
    }

    /// Whether the latest value of a key is cold.
    pub(super) fn is_cold(&self, key: &[u8]) -> bool {
        let at = (self.cold.as_ref()).and_then(|_| self.find(self.place(key), key));
        at.is_some_and(|at| self.stored(at).is_cold())
    }

    /// Loads the value of a key, if that is a cold hash. Blocks on the disk.
    pub(super) fn load_hash(&mut self, key: &[u8]) {
        if self.is_cold(key) {
            let hash = self.seed().hash(key);
            let mut visit = Visit::new(self, key, hash, 0, Usage::UNRECORDED);
            if visit.value_type() == Some(ValueType::Hash) {
                visit.load();
            }
        }
    }

    /// The change to a document that was just captured.
    pub(super) fn change_to(
        &self,
        document: Option<Arc<dyn Document>>,
        is_relocation: bool,
    ) -> Change {
        let is_cold = document.as_ref().is_some_and(|it| it.cold().is_some());
        Change {
            reader: is_cold.then(|| begin_reader(self.cold_reader().files())),
            document,
            is_relocation,
        }
    }
}

impl Databases {
    /// A reader for a view of the present documents, if any may be cold.
    pub fn document_reader(&self) -> Option<Reader> {
        self.value_files().map(begin_reader)
    }
}
