//! The index from before FT.ALTER. It follows the keys until the new one is complete, so that the queries of its fields
//! go on. It is the first to go when memory is short, and its bytes cause no eviction.

use marline_indexes::search::index::Index;

use crate::store::databases::Databases;
use crate::testing::buggify::{self, Size};

/// With fewer keys, a scan is so short that queries wait for it.
const KEYS_MIN: usize = 5_000;

impl Databases {
    /// The former index with a name or an alias, if it has every committed write. It follows
    /// [`committed_index`](Self::committed_index).
    pub fn former_index(&mut self, db: u8, name: &[u8]) -> Option<&Index> {
        let dict = self.committed_dict(db);
        let has_many_keys = dict.keys() >= buggify::size(Size::Job, KEYS_MIN);
        let indexing = dict.indexing.as_mut().filter(|_| has_many_keys)?;
        let definition = indexing.committed().find(name).ok()?;
        if indexing.has_marked(definition) {
            return None;
        }
        let name = std::sync::Arc::<[u8]>::from(&definition.name[..]);
        let former = indexing.live.get_mut(&name)?.former.as_mut()?;
        if former.index.tail_len() > 0 && !std::mem::replace(&mut former.is_wanted, true) {
            indexing.agenda.due.insert(name);
        }
        Some(&former.index)
    }
}
