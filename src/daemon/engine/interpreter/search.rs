//! The commands on indexes that are part of a unit: definitions, and the queries of transactions and scripts.

use std::collections::BTreeSet;
use std::sync::Arc;

use marline_indexes::search::catalog::Catalog;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::Result;
use marline_indexes::search::request::Views;

use super::Interpreter;
use crate::command::codec::Key;
use crate::command::encode::{self, Change};
use crate::command::op::Action;
use crate::command::ranges::MAIN;
use crate::engine::borrowed::IMAGES;
use crate::wire::rdb::index::with_scan;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

impl Interpreter<'_> {
    /// The definitions, with all writes so far.
    pub fn catalog(&self) -> &Catalog {
        self.keyspace.see_all();
        self.keyspace.shard(MAIN).store().catalog(self.db)
    }

    /// Deletes keys, and applies a command that the catalog has checked.
    pub fn define_index(&mut self, args: Args<'_>, deleted: &[Vec<u8>]) {
        for key in deleted {
            self.change(key, Action::Del);
        }
        if self.keyspace.borrowed().is_some() {
            let catalog = self.catalog().clone();
            self.keyspace
                .shard_mut(IMAGES as u16)
                .store_mut()
                .adopt_catalog(self.db, catalog);
        }
        let change = Change::Index(self.db, args.into());
        for shard in self.keyspace.range_of(self.scope.only) {
            self.keyspace
                .change(shard as u16, &change, self.time.at_ms, self.changes);
        }
        self.changes.writes += 1;
    }

    /// Applies a command on a dictionary that the catalog has checked. No other shard than `main` needs it.
    pub fn change_dictionary(&mut self, args: Args<'_>) {
        let change = Change::Index(self.db, args.into());
        (self.keyspace).change(MAIN, &change, self.time.at_ms, self.changes);
        self.changes.writes += 1;
    }

    /// FT.DICTDUMP.
    pub fn list_words(&mut self, name: &[u8], reply: &mut Reply<'_>) {
        let dictionaries = self.catalog().dictionaries();
        reply.set(dictionaries.words(name).count());
        dictionaries.words(name).for_each(|it| reply.bulk(it));
    }

    /// `FT._DEFINITIONS`.
    pub fn list_definitions(&mut self, reply: &mut Reply<'_>) {
        self.keyspace.see_all();
        let catalog = self.keyspace.shard(MAIN).store().catalog(self.db);
        let commands = Vec::from_iter(catalog.commands().map(|it| with_scan(it.args())));
        reply.array(commands.len());
        for command in commands {
            reply.array(command.args().len());
            command.args().iter().for_each(|word| reply.bulk(word));
        }
    }

    /// FT._LIST.
    pub fn list_indexes(&mut self, reply: &mut Reply<'_>) {
        let catalog = self.catalog();
        reply.set(catalog.definitions().len());
        catalog.definitions().for_each(|it| reply.bulk(&it.name));
    }

    /// The borrowed keys with a prefix of an index that the unit has changed, or that may have expired since the
    /// time `at_ms`. It runs again unless it has their values.
    fn borrowed_documents(&self, definition: &Definition, at_ms: u64) -> Option<BTreeSet<Key>> {
        let mut remote = self.keyspace.remote()?;
        let changes = encode::changes(self.keyspace.shard(IMAGES as u16).open_changes());
        let changed = changes.flat_map(|it| match it {
            Change::One(op) => [Some(op.key), None],
            Change::Transfer(it) => [Some(it.from.1), Some(it.to.1)],
            _ => [None, None],
        });
        let (images, now_ms) = (self.keyspace.shard(IMAGES as u16).store(), self.time.at_ms);
        let claimed = self
            .keyspace
            .borrowed()?
            .claim
            .keys
            .iter()
            .map(|it| &it[..]);
        let expired = claimed.filter(|key| {
            let image = images.lookup(self.db, key, now_ms);
            image.is_none_or(|it| it.next_field_expiry(at_ms) != it.next_field_expiry(now_ms))
        });
        let changed = changed.flatten().chain(remote.written()).chain(expired);
        let keys = BTreeSet::from_iter(changed.filter(|it| definition.covers(it)).map(Key::from));
        keys.iter().for_each(|key| remote.need_image(self.db, key));
        Some(keys)
    }

    /// If lenders have further documents: their database, and the changed keys, which they have to leave out.
    pub fn lent_documents(
        &self,
        definition: &Definition,
        at_ms: u64,
    ) -> Option<(u8, BTreeSet<Key>)> {
        let origin = self.keyspace.remote()?.origin(self.db);
        origin.zip(self.borrowed_documents(definition, at_ms))
    }

    /// The definition of an index, and the documents that this node has at a time, with all writes so far.
    ///
    /// # Errors
    /// There is no such index, or no memory for it.
    pub fn latest_views(&mut self, name: &[u8], at_ms: u64) -> Result<(Arc<Definition>, Views)> {
        let definition = Arc::clone(self.catalog().find(name)?);
        let mut borrowed = self.borrowed_documents(&definition, at_ms);
        let all = self.keyspace.range_of(self.scope.only).map(|shard| {
            let store = self.keyspace.shard_mut(shard as u16).store_mut();
            match borrowed.take_if(|_| shard == IMAGES) {
                Some(keys) => Ok(store.view_of_keys(self.db, &definition, keys)),
                None => store.view_of(self.db, &definition),
            }
        });
        let views = Views {
            all: all.collect::<Result<_>>()?,
            at_ms,
            progress: 1.0,
        }
        .indexed(&definition);
        Ok((definition, views))
    }
}
