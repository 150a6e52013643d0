//! Values that may not fit the memory. Their elements are kept elsewhere, and are read part by part.
//!
//! Only the tools create them, for the keys of backups and data directories. No dump or payload is read as one.

use std::fmt::Debug;
use std::sync::Arc;

use super::value::{Module, Part, Value};

/// Keeps the elements of a [`LongValue`].
pub trait PartStore: Debug + Send + Sync {
    /// The number of parts.
    fn count(&self) -> usize;

    /// One part: a value of the same type, with at least one element. That of a stream has only entries. The parts
    /// of a module's value are pieces of its [long strings](Part::Long), except those of a list of suggestions.
    ///
    /// # Errors
    /// The reason why it cannot be read.
    fn read(&self, number: usize) -> Result<Value, String>;
}

/// What a writer must know about all parts of a value before it has the first one.
#[derive(Debug, Clone, Copy, Default)]
pub struct Totals {
    /// The sum of [`Value::element_count`].
    pub elements: usize,
    /// The sum of [`Value::bytes`].
    pub bytes: usize,
    /// When the first field of a hash expires, in Unix milliseconds.
    pub earliest_ms: Option<u64>,
    /// When the last element expires; `u64::MAX` if one never does.
    pub latest_ms: u64,
    /// Whether a part has a [disputed length](Value::has_disputed_length).
    pub has_disputed_length: bool,
    /// Whether a part has [foreign suggestions](Value::has_foreign_suggestions).
    pub has_foreign_suggestions: bool,
}

impl Totals {
    /// Counts a part.
    pub fn add(&mut self, part: &Value) {
        self.elements += part.element_count();
        self.bytes += part.bytes();
        self.has_disputed_length |= part.has_disputed_length();
        self.has_foreign_suggestions |= part.has_foreign_suggestions();
        let Value::ExpiringHash(_, times) = part else {
            self.latest_ms = u64::MAX;
            return;
        };
        let earliest_ms = times.iter().flatten().copied().chain(self.earliest_ms);
        self.earliest_ms = earliest_ms.min();
        for time in times {
            self.latest_ms = self.latest_ms.max(time.unwrap_or(u64::MAX));
        }
    }
}

/// A value with at least one element. It is equal only to its clones.
#[derive(Debug, Clone)]
pub struct LongValue {
    /// The value without its elements: its type, the last ids and consumer groups of a stream, and the numbers of a
    /// module's value.
    pub outline: Value,
    /// Of a filter: the first chunk of `SCANDUMP`. The parts are the other ones.
    pub first_chunk: Option<Vec<u8>>,
    /// The totals of its parts.
    pub totals: Totals,
    store: Arc<dyn PartStore>,
    /// How much earlier the fields of a hash expire than they do in the store.
    earlier_ms: u64,
}

impl PartialEq for LongValue {
    fn eq(&self, other: &LongValue) -> bool {
        Arc::ptr_eq(&self.store, &other.store) && self.earlier_ms == other.earlier_ms
    }
}

impl LongValue {
    /// A value whose parts in `store` have these totals.
    pub fn new(outline: Value, totals: Totals, store: Arc<dyn PartStore>) -> LongValue {
        let outline = match outline {
            Value::Hash(none) if totals.earliest_ms.is_some() => {
                Value::ExpiringHash(none, Vec::new())
            }
            outline => outline,
        };
        LongValue {
            outline,
            first_chunk: None,
            totals,
            store,
            earlier_ms: 0,
        }
    }

    /// Reads the parts in their order. Each call begins with the first one.
    pub fn parts(&self) -> impl Iterator<Item = Result<Value, String>> {
        (0..self.store.count()).map(|number| {
            let mut part = self.store.read(number)?;
            part.expire_earlier(self.earlier_ms);
            Ok(part)
        })
    }

    /// Reads the whole value of a module, whose outline is `outline`.
    ///
    /// # Errors
    /// The reason why a part cannot be read.
    pub fn whole_module(&self, outline: &Module) -> Result<Module, String> {
        let mut whole = outline.clone();
        let mut parts = self.parts();
        if outline.suggestions().is_some() {
            whole.parts = vec![Part::Integer(self.totals.elements as u64)];
            for part in parts {
                let Value::Module(part) = part? else {
                    unreachable!("the parts of suggestions are suggestions");
                };
                whole.parts.extend(part.parts.into_iter().skip(1));
            }
            return Ok(whole);
        }
        for own in &mut whole.parts {
            if let Part::Long(bytes) = *own {
                let mut text = Vec::with_capacity(bytes);
                while text.len() < bytes {
                    let Some(Value::String(piece)) = parts.next().transpose()? else {
                        unreachable!("the parts have all bytes of the long strings");
                    };
                    text.extend(piece);
                }
                *own = Part::String(text);
            }
        }
        Ok(whole)
    }

    pub(super) fn expire_earlier(&mut self, ms: u64) {
        let totals = &mut self.totals;
        totals.earliest_ms = totals.earliest_ms.map(|at_ms| at_ms.saturating_sub(ms));
        totals.latest_ms = totals.latest_ms.saturating_sub(ms);
        self.earlier_ms += ms;
    }
}
