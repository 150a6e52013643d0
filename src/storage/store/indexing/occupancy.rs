//! Whether a lender may have documents of an index. `docs/internals/search.md` has the rules of vacant shards.

use std::collections::BTreeSet;
use std::sync::Arc;

use marline_indexes::search::definition::Definition;

use super::captured::Captured;
use super::state::Indexing;
use super::upkeep::capture;
use crate::command::codec::Key;
use crate::command::layout::Layout;
use crate::slot;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;
use crate::store::undo::undo_log::Mark;

/// Whether only a `{tag}` can put a key of an index into another shard than `main`, and its prefixes do not name these
/// shards.
pub fn is_local(layout: Option<&Layout>, definition: &Definition) -> bool {
    let mut prefixes = definition
        .prefixes
        .iter()
        .filter(|it| slot::of_prefix(it).is_none());
    let is_unspread = |prefix: &Vec<u8>| {
        layout.is_some_and(|it| !it.from.spreads_some(prefix) && !it.to.spreads_some(prefix))
    };
    prefixes.clone().next().is_some() && prefixes.all(is_unspread)
}

impl Indexing {
    /// Whether a write that is not committed has given a local index its first document.
    fn has_first(
        &mut self,
        dict: &mut Dict,
        key: &[u8],
        term: u64,
        is_local: &dyn Fn(&Definition) -> bool,
    ) -> bool {
        self.prefixes.of(key).flat_map(|it| &it.names).any(|name| {
            let live = self.live.get_mut(name).expect("the index has begun");
            let definition = live.index.definition();
            let is_document = |it: Captured| it.for_index(definition).is_some();
            if live.occupied_in == Some(term) {
                return false;
            }
            if is_local(definition)
                && !(live.index.witnesses())
                    .any(|it| capture(dict, it, false).is_some_and(is_document))
            {
                return Captured::of(dict, key).is_some_and(is_document);
            }
            live.occupied_in = Some(term);
            false
        })
    }
}

impl Databases {
    /// The names of the committed indexes with a prefix of a key.
    pub fn indexes_of(&mut self, db: u8, key: &[u8]) -> Vec<Arc<[u8]>> {
        let Some(indexing) = &mut self.get_mut(db).dict.indexing else {
            return Vec::new();
        };
        indexing.follow_catalog();
        let groups = indexing.prefixes.of(key);
        groups.flat_map(|it| &it.names).cloned().collect()
    }

    /// On the leader of a lender: `main` knows that the indexes of a key have documents here.
    pub fn occupy(&mut self, db: u8, key: &[u8], term: u64) {
        for name in self.indexes_of(db, key) {
            let indexing = self.get_mut(db).dict.indexing.as_mut();
            let live = indexing.and_then(|it| it.live.get_mut(&name));
            live.expect("the index has begun").occupied_in = Some(term);
        }
    }

    /// There: the keys that writes with this mark have made documents of an index for which `main` may take this shard
    /// as vacant.
    pub fn first_documents(&mut self, mark: Mark, term: u64) -> BTreeSet<Key> {
        let states = [self.ledger().committed(), self.ledger().latest()];
        let layouts = states.map(|it| it.layout().cloned());
        let is_local =
            |it: &Definition| layouts.iter().any(|layout| is_local(layout.as_deref(), it));
        let mut all = BTreeSet::new();
        for store in &mut self.stores {
            let dict = &mut store.dict;
            let Some(mut indexing) = dict.indexing.take() else {
                continue;
            };
            indexing.follow_catalog();
            let changed = dict.undo_log.values_changed_since(mark).map(|it| it.1);
            let keys = changed.filter(|it| indexing.prefixes.may_cover(it));
            for key in Vec::from_iter(keys.map(Key::from)) {
                if indexing.has_first(dict, &key, term, &is_local) {
                    all.insert(key);
                }
            }
            dict.indexing = Some(indexing);
        }
        all
    }

    /// There: whether it has no document of a committed index, and refers the first one to `main`. `None` until the
    /// index is scanned.
    pub fn is_vacant(&mut self, db: u8, definition: &Definition, term: u64) -> Option<bool> {
        let states = [self.ledger().committed(), self.ledger().latest()];
        if !states
            .iter()
            .all(|it| is_local(it.layout().map(|it| &**it), definition))
        {
            return Some(false);
        }
        let is_settled = self.swaps.is_empty() && self.get_mut(db).replaced.is_empty();
        let has_writes = self.has_unseen_writes(db, definition);
        let indexing = self.committed_dict(db).indexing.as_ref()?;
        let live = indexing.live.get(&definition.name[..])?;
        match live.occupied_in == Some(term) || !live.index.is_empty() {
            true => Some(false),
            false => (is_settled && indexing.scanned(definition).is_some()).then_some(!has_writes),
        }
    }
}
