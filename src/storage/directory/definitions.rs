//! Gives a `main` that is lost or behind the search indexes that only other shards have.
//!
//! Every shard has all definitions, but those of `main` count. The other shards get them from it at the first query.

use std::collections::BTreeSet;

use super::relocation::holders::state;
use crate::command::encode::{self, Change};
use crate::command::ranges::MAIN;
use crate::compact::CompactSort;
use crate::config::DATABASES;
use crate::shard::recovery::Recovery;
use crate::topology::map::META;
use crate::wire::request::OwnedArgs;

/// The definitions that `main` lacks.
pub(super) struct MissingDefinitions {
    /// The encoded changes that add them.
    pub(super) changes: Vec<u8>,
    /// The sentence that names them.
    pub(super) warning: String,
}

impl MissingDefinitions {
    /// Those of settled shards, if there are any. Of two definitions with one name, that of the later log is used. No
    /// index is dropped: a shard that an earlier recovery has created may never have got it.
    pub(super) fn of(shards: &[Recovery]) -> Option<MissingDefinitions> {
        let main = shards
            .iter()
            .find(|it| it.number() == MAIN && it.has_replica())?;
        // A change of a definition locks all lenders. So one with a lock that `main` does not know has all
        // earlier changes.
        let is_ahead = |it: &&Recovery| {
            ![MAIN, META].contains(&it.number())
                && state(it).last_serial() > state(main).last_returned(it.number())
        };
        let mut ahead: Vec<&Recovery> = shards.iter().filter(is_ahead).collect();
        ahead.compact_sort_by_key(|it| it.at_ms());
        let mut changes = Vec::new();
        let mut names = BTreeSet::new();
        for db in 0..DATABASES {
            let own = main.store().catalog(db);
            let mut united = own.clone();
            for shard in &ahead {
                united.extend(shard.store().catalog(db));
            }
            let known: Vec<OwnedArgs> = own.shared_commands().collect();
            if united.shared_commands().eq(known.iter().cloned()) {
                continue;
            }
            let removals = own
                .definitions()
                .map(|it| OwnedArgs::from_iter([b"FT.DROPINDEX", &it.name[..]]));
            for command in removals.chain(united.shared_commands()) {
                encode::encode(&Change::Index(db, command.args().into()), &mut changes);
            }
            let new = united.shared_commands().filter(|it| !known.contains(it));
            names.extend(new.map(|it| format!("\"{}\"", it.args().at(1).escape_ascii())));
        }
        let names = Vec::from_iter(names).join(", ");
        (!changes.is_empty()).then(|| MissingDefinitions {
            changes,
            warning: format!(
                "shard {MAIN} gets these indexes and aliases from other shards: {names}"
            ),
        })
    }
}
