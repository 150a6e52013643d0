//! A value as a document of an index. A long one shares its memory with the store, and a cold one is not read.

use std::sync::Arc;

use marline_documents::json::value::Value;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::document::{Cold, ColdId, Document};
use marline_indexes::search::error::{Error, Result};
use marline_indexes::search::limits::LONG_BYTES;

use crate::command::modules::json;
use crate::command::op::{Encoding, ValueType};
use crate::store::Entry;
use crate::store::cold::detached::DetachedValue;
use crate::store::cold::prefetch::unreadable_error;
use crate::store::memory::long::Long;
use crate::store::memory::usage::Usage;
use crate::store::stored_key::StoredKey;
use crate::store::structures::collection::View;
use crate::store::structures::dict::Dict;
use crate::store::types::field_expiry::FieldTimes;
use crate::store::visit::{Content, Visit};

pub(super) struct Captured {
    document: Arc<dyn Document>,
    is_json: bool,
}

struct HotDocument {
    content: Content,
    /// The fields that have expired at this time are absent.
    at_ms: u64,
}

#[derive(Clone)]
struct ColdDocument {
    value: DetachedValue,
    /// The last millisecond of its key.
    until_ms: u64,
    /// Set if a field expires. It is boxed, because an index has one document for each key.
    expiring: Option<Box<ExpiringFields>>,
}

#[derive(Clone, Copy)]
struct ExpiringFields {
    times: FieldTimes,
    /// The fields that have expired at this time are absent.
    at_ms: u64,
}

impl Captured {
    /// The present value of a key, even if it has expired; `None` unless it is a hash or a JSON document.
    pub(super) fn of(dict: &mut Dict, key: &[u8]) -> Option<Captured> {
        let hash = dict.seed().hash(key);
        let mut visit = Visit::new(dict, key, hash, 0, Usage::UNRECORDED);
        let stored = visit.stored().filter(|it| {
            // A run that has read or copied the placeholder of a borrowed document is undone.
            let is_placeholder = it.encoding == Encoding::ModuleBytes && it.value_len() == 1;
            it.encoding.value_type() == ValueType::Hash
                || it.module_head() == Some(&[json::TYPE.number]) && !is_placeholder
        })?;
        let is_json = stored.value_type() != ValueType::Hash;
        let document: Arc<dyn Document> = match DetachedValue::of(stored) {
            Some(value) => {
                let times = stored.field_times();
                let expiring = ExpiringFields { times, at_ms: 0 };
                Arc::new(ColdDocument {
                    value,
                    until_ms: stored.expire_at_ms.unwrap_or(u64::MAX),
                    expiring: times.first().map(|_| Box::new(expiring)),
                })
            }
            None => Arc::new(HotDocument {
                content: visit.content()?,
                at_ms: 0,
            }),
        };
        Some(Captured { document, is_json })
    }

    /// Whether it has enough bytes to be a long document of some index.
    pub(super) fn is_long(&self) -> bool {
        self.document.bytes() > LONG_BYTES
    }

    /// The document for an index, if that has its type.
    pub(super) fn for_index(&self, definition: &Definition) -> Option<Arc<dyn Document>> {
        (self.is_json == definition.is_json).then(|| Arc::clone(&self.document))
    }
}

impl HotDocument {
    fn entry(&self) -> Entry<'_> {
        self.content.entry()
    }

    fn hash(&self) -> Option<View<'_>> {
        (self.content.encoding.value_type() == ValueType::Hash)
            .then(|| View::of(self.entry()).at(self.at_ms))
    }
}

impl Document for HotDocument {
    fn bytes(&self) -> usize {
        StoredKey::from(self.entry()).image_bytes()
    }

    fn own_bytes(&self) -> usize {
        let value = match &self.content.value {
            Long::Owned(copy) => copy.len(),
            Long::Shared(_) => size_of::<Long>(),
            Long::Large(elements) => size_of_val(&**elements),
        };
        // An `Arc` has two counters.
        size_of::<(HotDocument, [usize; 2])>() + value
    }

    fn whole_until_ms(&self) -> u64 {
        let times = [
            self.content.expire_at_ms,
            self.entry().next_field_expiry(self.at_ms),
        ];
        times.into_iter().flatten().min().unwrap_or(u64::MAX)
    }

    fn at(&self, at_ms: u64) -> Option<Arc<dyn Document>> {
        let value = match &self.content.value {
            _ if self.entry().has_expired(at_ms) => return None,
            Long::Large(elements) => Long::Large(elements.clone()),
            flat => Long::Owned(flat.bytes().to_vec()),
        };
        Some(Arc::new(HotDocument {
            content: Content {
                value,
                ..self.content
            },
            at_ms,
        }))
    }

    fn field(&self, name: &[u8]) -> Option<&[u8]> {
        self.hash()?.get(name)
    }

    fn fields(&self) -> Vec<(&[u8], &[u8])> {
        self.hash()
            .into_iter()
            .flat_map(View::fields)
            .map(|it| it.0)
            .collect()
    }

    fn root(&self) -> Option<Value<'_>> {
        match self.content.encoding {
            Encoding::ModuleBytes => Some(Value::of_bytes(&self.content.value.bytes()[1..])),
            Encoding::ModuleFlat | Encoding::ModuleTree => {
                Some(Value::of_records(&self.content.value))
            }
            _ => None,
        }
    }
}

impl Cold for ColdDocument {
    fn id(&self) -> ColdId {
        ColdId {
            value: self.value.id,
            at_ms: self.expiring.as_ref().map_or(0, |it| it.at_ms),
        }
    }

    fn read(&self, key: &[u8]) -> Result<Arc<dyn Document>> {
        let value = self.value.read();
        let content = Content {
            value: value.ok_or_else(|| Error(unreadable_error(key).into()))?,
            expire_at_ms: Some(self.until_ms).filter(|&it| it < u64::MAX),
            encoding: self.value.encoding,
            is_stub: false,
        };
        let at_ms = self.id().at_ms;
        Ok(Arc::new(HotDocument { content, at_ms }))
    }
}

impl Document for ColdDocument {
    fn bytes(&self) -> usize {
        self.value.image_bytes()
    }

    fn own_bytes(&self) -> usize {
        size_of::<(ColdDocument, [usize; 2])>() + self.expiring.as_deref().map_or(0, size_of_val)
    }

    fn cold(&self) -> Option<&dyn Cold> {
        Some(self)
    }

    fn whole_until_ms(&self) -> u64 {
        // Once a field has expired, only the value shows when the next one does.
        let of_fields = self
            .expiring
            .as_ref()
            .map(|it| it.times.first_ms.max(it.at_ms));
        self.until_ms.min(of_fields.unwrap_or(u64::MAX))
    }

    fn at(&self, at_ms: u64) -> Option<Arc<dyn Document>> {
        let mut later = self.clone();
        let mut last_ms = self.until_ms;
        if let Some(expiring) = &mut later.expiring {
            expiring.at_ms = at_ms;
            last_ms = last_ms.min(expiring.times.last_ms);
        }
        (at_ms <= last_ms).then(|| Arc::new(later) as Arc<dyn Document>)
    }

    fn field(&self, _: &[u8]) -> Option<&[u8]> {
        unreachable!("a cold document is read first")
    }

    fn fields(&self) -> Vec<(&[u8], &[u8])> {
        unreachable!("a cold document is read first")
    }

    fn root(&self) -> Option<Value<'_>> {
        unreachable!("a cold document is read first")
    }
}
