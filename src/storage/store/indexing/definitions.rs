//! The definitions of indexes in the log and in snapshots, where each is a [`Change::Index`].

use std::sync::LazyLock;

use marline_indexes::search::catalog::Catalog;

use crate::command::encode::{self, Change};
use crate::command::modules::search;
use crate::command::strings::Strings;
use crate::store::databases::{Databases, INDEX_MARK};
use crate::store::undo::undo_log::{COMMITTED, Mark};
use crate::wire::request::OwnedArgs;

static EMPTY: LazyLock<Catalog> = LazyLock::new(Catalog::default);

impl Databases {
    /// The latest definitions of a database.
    pub fn catalog(&self, db: u8) -> &Catalog {
        self.get(db)
            .and_then(|it| it.dict.indexing.as_ref())
            .map_or(&EMPTY, |it| &it.latest)
    }

    /// The committed ones.
    pub fn committed_catalog(&mut self, db: u8) -> &Catalog {
        self.committed_dict(db)
            .indexing
            .as_ref()
            .map_or(&EMPTY, |it| it.committed())
    }

    /// Applies a command that the leader has checked.
    pub(in crate::store) fn define(
        &mut self,
        db: u8,
        command: Strings<'_>,
        mark: Mark,
    ) -> Result<(), String> {
        self.get_mut(db).note_format(search::format(command.iter()));
        self.may_have_indexes = true;
        let indexing = self.get_mut(db).dict.indexing.get_or_insert_default();
        let revision = indexing
            .latest
            .check(OwnedArgs::from_iter(command.iter()).args());
        let revision = revision
            .map_err(|error| format!("the definition of an index is invalid: {}", error.0))?;
        match mark {
            COMMITTED => indexing.is_current = false,
            _ if indexing.replaced.back().is_some_and(|it| it.0 == mark) => {}
            _ => indexing.replaced.push_back((mark, indexing.latest.clone())),
        }
        indexing.latest.apply(revision);
        Ok(())
    }

    /// The committed definitions as blocks of a snapshot.
    pub(crate) fn index_blocks(&mut self) -> Vec<Vec<u8>> {
        let mut blocks = Vec::new();
        for db in 0..self.stores.len() as u8 {
            for command in self.committed_catalog(db).stored_commands() {
                let mut block = vec![INDEX_MARK];
                encode::encode(&Change::Index(db, command.args().into()), &mut block);
                blocks.push(block);
            }
        }
        blocks
    }
}
