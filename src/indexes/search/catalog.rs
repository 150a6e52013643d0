//! The indexes and aliases of a database. The log and snapshots have them as the commands that define them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::definition::Definition;
use super::error::{Error, NO_INDEX, Result, at_most};
use super::limits::{DEFINITION_BYTES_MAX, INDEXES_MAX};
use super::words::{Words, keyword};
use crate::wire::request::{Args, OwnedArgs};

/// The definitions, by their names.
#[derive(Clone, Default)]
pub struct Catalog {
    indexes: BTreeMap<Arc<[u8]>, Arc<Definition>>,
    aliases: BTreeMap<Arc<[u8]>, Arc<[u8]>>,
}

/// A checked change of a catalog.
pub enum Revision {
    /// FT.CREATE, FT.ALTER.
    Define(Arc<Definition>),
    /// FT.DROPINDEX, and whether the documents are deleted too.
    Drop(Arc<Definition>, bool),
    /// An alias gets this index, or is removed.
    Alias(Arc<[u8]>, Option<Arc<[u8]>>),
}

impl Catalog {
    /// The definition of an index or of an alias.
    ///
    /// # Errors
    /// There is none.
    pub fn find(&self, name: &[u8]) -> Result<&Arc<Definition>> {
        self.indexes
            .get(self.aliases.get(name).map_or(name, |it| it))
            .ok_or(NO_INDEX)
    }

    /// All definitions.
    pub fn definitions(&self) -> impl ExactSizeIterator<Item = &Arc<Definition>> {
        self.indexes.values()
    }

    /// The commands that create it.
    pub fn commands(&self) -> impl Iterator<Item = OwnedArgs> {
        let aliases = self
            .aliases
            .iter()
            .map(|(alias, index)| [&b"FT.ALIASADD"[..], alias, index].into_iter().collect());
        self.definitions()
            .flat_map(|it| it.commands.clone())
            .chain(aliases)
    }

    /// Adds the indexes and aliases of another catalog, in place of those with the same names.
    pub fn extend(&mut self, other: &Catalog) {
        self.aliases
            .retain(|name, _| !other.indexes.contains_key(name));
        self.indexes
            .retain(|name, _| !other.aliases.contains_key(name));
        self.indexes.extend(other.indexes.clone());
        self.aliases.extend(other.aliases.clone());
        self.aliases
            .retain(|_, index| self.indexes.contains_key(index));
    }

    /// Checks a command.
    ///
    /// # Errors
    /// Its reply, if it fails.
    pub fn check(&self, command: Args<'_>) -> Result<Revision> {
        let bytes = command.iter().map(|it| it.len() + 1).sum();
        at_most("The length of a definition", bytes, DEFINITION_BYTES_MAX)?;
        let all: Vec<&[u8]> = command.iter().collect();
        let mut words = Words(&all);
        let verb = &keyword(words.word("FT")?)[..];
        let name = words.word(verb)?;
        let mut definition = match verb {
            "FT.CREATE" if self.find(name).is_ok() => {
                return Err(Error("Index already exists".into()));
            }
            "FT.CREATE" => {
                at_most("The number of indexes", self.indexes.len() + 1, INDEXES_MAX)?;
                Definition::parse(name, words)?
            }
            "FT.ALTER" => {
                let mut definition = Definition::clone(self.find(name)?);
                words.has("SKIPINITIALSCAN");
                if !words.has("SCHEMA") || !words.has("ADD") {
                    return Err(Error::arguments("ALTER must be followed by SCHEMA ADD"));
                }
                definition.add_fields(words)?;
                definition
            }
            "FT.DROPINDEX" | "FT.DROP" => {
                let deletes = if verb == "FT.DROP" {
                    !words.has("KEEPDOCS")
                } else {
                    words.has("DD")
                };
                // Older versions of redis-py send that in place of the option.
                words.has("");
                return words
                    .end()
                    .and(Ok(Revision::Drop(Arc::clone(self.find(name)?), deletes)));
            }
            _ => return self.check_alias(verb, name, words),
        };
        let head = [verb.as_bytes(), &definition.name];
        definition
            .commands
            .push(head.into_iter().chain(command.skip(2).iter()).collect());
        Ok(Revision::Define(Arc::new(definition)))
    }

    fn check_alias(&self, verb: &str, alias: &[u8], words: Words<'_>) -> Result<Revision> {
        let exists = self.aliases.contains_key(alias);
        match (verb, words.0) {
            ("FT.ALIASDEL", []) if exists => Ok(Revision::Alias(alias.into(), None)),
            ("FT.ALIASDEL", []) => Err(Error::new("INDEX_NOT_FOUND", "Alias does not exist")),
            ("FT.ALIASADD", _) if exists => Err(Error::new("INDEX_EXISTS", "Alias already exists")),
            _ if self.indexes.contains_key(alias) => Err(Error::new(
                "ALIAS_CONFLICT",
                "Alias conflicts with an existing index name",
            )),
            ("FT.ALIASADD" | "FT.ALIASUPDATE", &[index]) => {
                at_most(
                    "The number of aliases",
                    self.aliases.len() + usize::from(!exists),
                    INDEXES_MAX,
                )?;
                let (index, _) = self.indexes.get_key_value(index).ok_or(NO_INDEX)?;
                Ok(Revision::Alias(alias.into(), Some(Arc::clone(index))))
            }
            _ => Err(Error::unknown(verb.as_bytes())),
        }
    }

    /// Makes a change that it has checked.
    pub fn apply(&mut self, revision: Revision) {
        match revision {
            Revision::Define(definition) => {
                _ = self.indexes.insert(definition.name[..].into(), definition);
            }
            Revision::Drop(definition, _) => {
                self.indexes.remove(&definition.name[..]);
                self.aliases.retain(|_, index| **index != *definition.name);
            }
            Revision::Alias(alias, Some(index)) => _ = self.aliases.insert(alias, index),
            Revision::Alias(alias, None) => _ = self.aliases.remove(&alias),
        }
    }
}
