//! The changes of an index that are in no segment yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::cold::Reader;
use super::document::Document;

/// The new state of a key.
#[derive(Clone, Default)]
pub struct Change {
    /// `None` if the key is no document any more.
    pub document: Option<Arc<dyn Document>>,
    /// Whether the key has only been spilled or loaded. Its postings then stay, and its value is not read.
    pub is_relocation: bool,
    /// Keeps a cold document readable until its build, also if its key is deleted meanwhile.
    pub reader: Option<Reader>,
}

impl From<Option<Arc<dyn Document>>> for Change {
    /// A write. Its document is hot, or only for a view that has a reader.
    fn from(document: Option<Arc<dyn Document>>) -> Change {
        Change {
            document,
            ..Change::default()
        }
    }
}

/// The last change of each key.
pub(super) type Tail = BTreeMap<Box<[u8]>, Change>;
