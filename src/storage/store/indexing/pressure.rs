//! What indexes add to the memory of a key, and which writes wait for them.

use crate::command::op::ValueType;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;

impl Dict {
    /// About the bytes that indexes take for an entry.
    #[inline]
    pub(in crate::store) fn indexed_bytes_of(&self, at: u32) -> usize {
        let bytes = self
            .indexing
            .as_ref()
            .and_then(|it| it.bytes_of(self.key(at)));
        let is_document = |_: &usize| {
            let stored = self.stored(at);
            stored.value_type() == ValueType::Hash || stored.module_head().is_some()
        };
        bytes.filter(is_document).unwrap_or(0)
    }
}

impl Databases {
    /// Precedes the eviction of a key: its bytes in indexes count as freed before the commit.
    pub fn note_eviction(&mut self, db: u8, key: &[u8]) {
        let dict = &mut self.get_mut(db).dict;
        let at = dict
            .indexing
            .as_ref()
            .and_then(|_| dict.find(dict.place(key), key));
        if let (Some(bytes), Some(indexing)) =
            (at.map(|at| dict.indexed_bytes_of(at)), &mut dict.indexing)
        {
            indexing.evicted = (indexing.evicted.0 + 1, indexing.evicted.1 + bytes);
        }
    }

    /// Whether an index of this key is so far behind that writes have to wait.
    pub fn is_congested(&self, db: u8, key: &[u8]) -> bool {
        let indexing = self.get(db).and_then(|it| it.dict.indexing.as_ref());
        indexing.is_some_and(|all| {
            let mut groups = all.prefixes.of(key);
            groups.any(|it| all.is_lagging || !it.names.is_disjoint(&all.agenda.congested))
        })
    }

    /// Whether an index waits for memory: for a build, or else for its scan unless the node `may_scan`.
    pub fn is_starved(&mut self, db: u8, name: &[u8], may_scan: bool) -> bool {
        self.committed_dict(db)
            .indexing
            .as_ref()
            .is_some_and(|all| {
                let name = all.committed().find(name).map_or(name, |it| &it.name[..]);
                all.agenda.starved.contains(name) || !may_scan && !all.is_scanned(name)
            })
    }
}
