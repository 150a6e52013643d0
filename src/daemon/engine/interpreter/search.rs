//! The commands on indexes that are part of a unit: definitions, and the queries of transactions and scripts.

use std::sync::Arc;

use marline_indexes::search::catalog::Revision;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{NO_INDEX, Result};
use marline_indexes::search::request::Views;

use super::Interpreter;
use crate::command::encode::Change;
use crate::command::op::Action;
use crate::command::ranges::MAIN;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

impl Interpreter<'_> {
    /// FT.CREATE, FT.DROPINDEX and the like.
    ///
    /// # Errors
    /// The reply of a command that has changed nothing.
    pub fn define_index(&mut self, args: Args<'_>) -> Result<()> {
        self.keyspace.see_all();
        if let Revision::Drop(definition, true) = self
            .keyspace
            .shard(MAIN)
            .store()
            .catalog(self.db)
            .check(args)?
        {
            for view in self.latest_views(&definition.name)?.1.all {
                for key in view.keys(&definition, self.time.at_ms) {
                    self.change(&key, Action::Del);
                }
            }
        }
        let change = Change::Index(self.db, args.into());
        for shard in 0..self.keyspace.count() {
            self.keyspace
                .change(shard, &change, self.time.at_ms, self.changes);
        }
        self.changes.writes += 1;
        Ok(())
    }

    /// `FT._DEFINITIONS`.
    pub fn list_definitions(&mut self, reply: &mut Reply<'_>) {
        self.keyspace.see_all();
        let catalog = self.keyspace.shard(MAIN).store().catalog(self.db);
        reply.array(catalog.commands().count());
        for command in catalog.commands() {
            reply.array(command.args().len());
            command.args().iter().for_each(|word| reply.bulk(word));
        }
    }

    /// FT._LIST.
    pub fn list_indexes(&mut self, reply: &mut Reply<'_>) {
        self.keyspace.see_all();
        let catalog = self.keyspace.shard(MAIN).store().catalog(self.db);
        reply.set(catalog.definitions().len());
        catalog.definitions().for_each(|it| reply.bulk(&it.name));
    }

    /// The definition and the documents of an index, with all writes so far.
    ///
    /// # Errors
    /// There is no such index.
    pub fn latest_views(&mut self, name: &[u8]) -> Result<(Arc<Definition>, Views)> {
        self.keyspace.see_all();
        let definition = Arc::clone(
            self.keyspace
                .shard(MAIN)
                .store()
                .catalog(self.db)
                .find(name)?,
        );
        let all = (0..self.keyspace.count()).map(|it| {
            self.keyspace
                .shard_mut(it)
                .store_mut()
                .latest_view(self.db, name)
        });
        let all = all.map(|view| Some(view?.indexed(&definition, self.time.at_ms)));
        let all = all.collect::<Option<_>>().ok_or(NO_INDEX)?;
        Ok((
            definition,
            Views {
                all,
                at_ms: self.time.at_ms,
                progress: 1.0,
            },
        ))
    }
}
