//! Indexes and the keys of other shards: definitions for those, hidden keys, and borrowed ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use marline_indexes::search::catalog::Catalog;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::index::View;

use super::captured::Captured;
use crate::command::codec::Key;
use crate::command::encode::{self, Change};
use crate::store::databases::Databases;
use crate::store::ledger::State;
use crate::wire::request::OwnedArgs;

fn put(db: u8, commands: impl Iterator<Item = OwnedArgs>, out: &mut Vec<u8>) {
    commands.for_each(|it| encode::encode(&Change::Index(db, it.args().into()), out));
}

impl State {
    /// A view without the keys that a move hides. They are indexed, so that their handover takes constant time.
    pub fn without_hidden(&self, view: View) -> View {
        match self
            .marking()
            .filter(|it| it.is_hidden)
            .map(|it| it.bundle.clone())
        {
            Some(bundle) => view.without(Arc::new(move |key| bundle.contains(key))),
            None => view,
        }
    }
}

impl Databases {
    /// Appends the changes that give a new shard all latest definitions.
    pub fn put_definitions(&self, out: &mut Vec<u8>) {
        self.iter()
            .for_each(|(db, _)| put(db, self.catalog(db).shared_commands(), out));
    }

    /// The changes that give another shard the latest definition of an index, in place of its own.
    pub fn redefinition(&self, db: u8, name: &[u8]) -> Vec<u8> {
        let (mut out, removal) = (Vec::new(), OwnedArgs::from_iter([b"FT.DROPINDEX", name]));
        let is_own = |it: &OwnedArgs| {
            it.args()
                .at(1 + usize::from(it.args().at(0) == b"FT.ALIASADD"))
                == name
        };
        let own = Vec::from_iter(self.catalog(db).shared_commands().filter(is_own));
        put(
            db,
            (!own.is_empty()).then_some(removal).into_iter().chain(own),
            &mut out,
        );
        out
    }

    /// In a store of images: takes the definitions of a database from `main`.
    pub fn adopt_catalog(&mut self, db: u8, catalog: Catalog) {
        self.get_mut(db)
            .dict
            .indexing
            .get_or_insert_default()
            .latest = catalog;
    }

    /// In a store of images: the documents among some keys.
    pub fn view_of_keys(&mut self, db: u8, definition: &Definition, keys: BTreeSet<Key>) -> View {
        let dict = &mut self.get_mut(db).dict;
        let changes = keys.into_iter().map(|key| {
            let document = Captured::of(dict, &key).and_then(|it| it.for_index(definition));
            (key, document)
        });
        View::default().with(changes.collect())
    }
}
