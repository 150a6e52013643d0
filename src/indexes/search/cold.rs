//! Cold documents: their values are on disk only, and are read for each use.
//!
//! The store may drop a value from its files as soon as no key has it. So a cold document is read only while it is
//! alive in a view with a [`Reader`], or belongs to a [change](super::tail::Change) with one. A dead one is never read.

use std::cell::RefCell;
use std::ops::Deref;
use std::sync::Arc;

use super::document::Document;
use super::error::{QUERY_TOO_LARGE, Result};
use super::limits::LONG_BYTES;
use crate::machine::account;

/// A read takes so many times the bytes of its value: as stored, decoded, and as a document.
const READ_COPIES: usize = 3;

/// Until it is dropped, the values that were cold at its creation stay readable.
pub type Reader = Arc<dyn Send + Sync>;

/// A document whose value is in memory.
pub(super) enum Opened<'d> {
    Hot(&'d dyn Document),
    Read(Arc<dyn Document>),
}

impl<'d> Opened<'d> {
    /// Reads the document of a key if it is cold.
    #[inline]
    pub(super) fn of(key: &[u8], document: &'d dyn Document) -> Result<Opened<'d>> {
        match document.cold() {
            None => Ok(Opened::Hot(document)),
            Some(cold) => cold.read(key).map(Opened::Read),
        }
    }
}

impl<'d> Deref for Opened<'d> {
    type Target = dyn Document + 'd;

    #[inline]
    fn deref(&self) -> &Self::Target {
        match self {
            Opened::Hot(document) => *document,
            Opened::Read(document) => &**document,
        }
    }
}

/// The cold document that a query has read last, so that all columns of a row take one read.
#[derive(Default)]
pub(super) struct LastRead(RefCell<Option<Read>>);

struct Read {
    cold: Arc<dyn Document>,
    with_value: Arc<dyn Document>,
}

impl LastRead {
    /// As [`Opened::of`], unless the process lacks the memory for a long value.
    #[inline]
    pub(super) fn open<'d, 'k>(
        &self,
        key: impl FnOnce() -> &'k [u8],
        document: &'d Arc<dyn Document>,
    ) -> Result<Opened<'d>> {
        let Some(cold) = document.cold() else {
            return Ok(Opened::Hot(&**document));
        };
        let same = self.0.take().filter(|it| Arc::ptr_eq(&it.cold, document));
        let with_value = match (same, document.bytes()) {
            (Some(it), _) => it.with_value,
            (None, bytes) if bytes > LONG_BYTES && !account::can_spare(READ_COPIES * bytes) => {
                return Err(QUERY_TOO_LARGE);
            }
            (None, _) => cold.read(key())?,
        };
        self.0.replace(Some(Read {
            cold: Arc::clone(document),
            with_value: Arc::clone(&with_value),
        }));
        Ok(Opened::Read(with_value))
    }
}
