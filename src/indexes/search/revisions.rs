//! The documents of a [part](super::part) that writes have replaced with ones that have the same indexed values,
//! and those that were spilled or loaded.
//!
//! They keep their postings, so such a write indexes no text. The next merge puts them into its segment.

use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::document::Document;

/// About the bytes of a revision, besides its document.
pub(super) const REVISION_BYTES: usize = 128;

/// The latest documents, by their numbers. A clone takes constant time.
#[derive(Clone, Default)]
pub(super) struct Revisions {
    documents: RedBlackTreeMapSync<u32, Arc<dyn Document>>,
    /// Those of which something expires, by that time.
    expiring: RedBlackTreeSetSync<(u64, u32)>,
}

impl Revisions {
    #[inline]
    pub(super) fn get(&self, doc: u32) -> Option<&Arc<dyn Document>> {
        self.documents.get(&doc)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Arc<dyn Document>)> {
        self.documents.iter().map(|(&doc, it)| (doc, it))
    }

    pub(super) fn expiring(&self) -> impl Iterator<Item = (u64, u32)> {
        self.expiring.iter().copied()
    }

    pub(super) fn bytes(&self) -> usize {
        REVISION_BYTES * (self.documents.size() + self.expiring.size())
    }

    /// Adds the revision of a document that has none.
    pub(super) fn insert(&mut self, doc: u32, document: Arc<dyn Document>) {
        if document.whole_until_ms() < u64::MAX {
            self.expiring.insert_mut((document.whole_until_ms(), doc));
        }
        self.documents.insert_mut(doc, document);
    }

    pub(super) fn remove(&mut self, doc: u32) -> Option<Arc<dyn Document>> {
        let document = Arc::clone(self.get(doc)?);
        self.documents.remove_mut(&doc);
        self.expiring.remove_mut(&(document.whole_until_ms(), doc));
        Some(document)
    }
}
