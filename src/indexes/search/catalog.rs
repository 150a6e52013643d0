//! The indexes, aliases and dictionaries of a database. The log and snapshots have them as the commands that define
//! them.

use std::collections::BTreeSet;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::definition::Definition;
use super::dictionaries::{Dictionaries, WORD_BYTES};
use super::error::{Error, KEEPS_DOCUMENTS, NO_INDEX, NO_SKIPPING, Result, at_most};
use super::limits::{DEFINITION_BYTES_MAX, INDEXES_MAX};
use super::synonyms::MEMBER_BYTES;
use super::words::{Words, keyword};
use crate::wire::rdb::index::{
    KEEP_DOCUMENTS, SKIP_SCAN, VACANCY, skips_scan, with_option_renamed,
};
use crate::wire::request::{Args, OwnedArgs};

type ByName<T> = RedBlackTreeMapSync<Arc<[u8]>, T>;

/// The definitions, by their names. A clone takes constant time.
#[derive(Clone, Default)]
pub struct Catalog {
    indexes: ByName<Arc<Definition>>,
    aliases: ByName<Arc<[u8]>>,
    /// Only `main` has these, and the vacancies.
    dictionaries: Dictionaries,
    vacancies: ByName<Vacancy>,
    synonym_bytes: usize,
}

/// The shards that have no document of an index, and get none without `main`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Vacancy {
    /// The id of the cluster and the version of the layout for which it holds.
    pub epoch: (u64, u64),
    /// Their numbers.
    pub shards: BTreeSet<u16>,
}

impl Vacancy {
    /// The command that records it for an index. No client can send that.
    pub fn command(&self, index: &[u8]) -> OwnedArgs {
        let mut command = OwnedArgs::from_iter([VACANCY.as_bytes(), index]);
        let shards = self.shards.iter().map(|&it| it.into());
        for number in [self.epoch.0, self.epoch.1].into_iter().chain(shards) {
            command.push(number.to_string().as_bytes());
        }
        command
    }

    fn parse(mut words: Words<'_>) -> Result<Vacancy> {
        let epoch = (words.number(VACANCY)?, words.number(VACANCY)?);
        let shards = (0..words.0.len()).map(|_| words.number::<u16>(VACANCY));
        let shards = shards.collect::<Result<_>>()?;
        Ok(Vacancy { epoch, shards })
    }
}

/// A checked change of a catalog.
pub enum Revision {
    /// FT.CREATE, FT.ALTER, FT.SYNUPDATE.
    Define(Arc<Definition>),
    /// FT.DROPINDEX, and whether the documents are deleted too.
    Drop(Arc<Definition>, bool),
    /// An alias gets this index, or is removed.
    Alias(Arc<[u8]>, Option<Arc<[u8]>>),
    /// FT.DICTADD or FT.DICTDEL, and the number of the words that it adds or deletes.
    Dictionaries(Dictionaries, usize),
    /// An index gets this vacancy.
    Vacancy(Arc<[u8]>, Vacancy),
}

/// The most bytes that a command adds to catalogs, if all its words are new.
#[derive(Debug, Clone, Copy, Default)]
pub struct Growth {
    /// To that of each shard.
    pub shared_bytes: usize,
    /// To that of `main` alone.
    pub main_bytes: usize,
}

impl Growth {
    /// That of a command. It takes no memory, in contrast to [`Catalog::check`].
    pub fn of(command: Args<'_>) -> Growth {
        let bytes = |each: usize| command.iter().skip(2).map(|it| each + it.len()).sum();
        let mut growth = Growth::default();
        match (&keyword(command.at(0))[..], command.get(2)) {
            ("FT.SYNUPDATE", Some(id)) => growth.shared_bytes = bytes(MEMBER_BYTES + id.len()),
            ("FT.DICTADD", _) => growth.main_bytes = bytes(WORD_BYTES),
            _ => {}
        }
        growth
    }
}

/// The form in which the log has the command of a client.
pub fn logged(command: Args<'_>) -> OwnedArgs {
    match keyword(command.at(0)) == "FT.CREATE" {
        true => with_option_renamed(command, KEEP_DOCUMENTS, SKIP_SCAN),
        false => OwnedArgs::copy(command),
    }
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

    /// The dictionaries.
    pub fn dictionaries(&self) -> &Dictionaries {
        &self.dictionaries
    }

    /// The vacancy of an index in any epoch.
    pub fn last_vacancy(&self, index: &[u8]) -> Option<&Vacancy> {
        self.vacancies.get(index)
    }

    /// The vacancy of an index, if it has one for this epoch.
    pub fn vacancy(&self, index: &[u8], epoch: (u64, u64)) -> Option<&Vacancy> {
        self.last_vacancy(index).filter(|it| it.epoch == epoch)
    }

    /// About the bytes of its synonyms and dictionaries.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.synonym_bytes + self.dictionaries.bytes()
    }

    /// The commands that create what each shard has.
    pub fn shared_commands(&self) -> impl Iterator<Item = OwnedArgs> {
        let aliases = self
            .aliases
            .iter()
            .map(|(alias, index)| [&b"FT.ALIASADD"[..], alias, index].into_iter().collect());
        self.definitions()
            .flat_map(|it| it.all_commands())
            .chain(aliases)
    }

    /// The commands that create what users have defined.
    pub fn commands(&self) -> impl Iterator<Item = OwnedArgs> {
        self.shared_commands().chain(self.dictionaries.commands())
    }

    /// The commands that create all of it.
    pub fn stored_commands(&self) -> impl Iterator<Item = OwnedArgs> {
        let vacancies = self.vacancies.iter().map(|(name, it)| it.command(name));
        self.commands().chain(vacancies)
    }

    /// Adds the indexes and aliases of another catalog, in place of those with the same names.
    pub fn extend(&mut self, other: &Catalog) {
        for (name, definition) in &other.indexes {
            self.aliases.remove_mut(name);
            self.apply(Revision::Define(Arc::clone(definition)));
        }
        for (alias, index) in &other.aliases {
            if let Some(definition) = self.indexes.get(alias) {
                self.apply(Revision::Drop(Arc::clone(definition), false));
            }
            self.apply(Revision::Alias(Arc::clone(alias), Some(Arc::clone(index))));
        }
    }

    /// Checks the command of a client.
    ///
    /// # Errors
    /// Its reply, if it fails.
    pub fn admit(&self, command: Args<'_>) -> Result<Revision> {
        match self.check(command)? {
            _ if skips_scan(command) => Err(NO_SKIPPING),
            Revision::Drop(definition, true) if definition.has(KEEP_DOCUMENTS) => {
                Err(KEEPS_DOCUMENTS)
            }
            revision => Ok(revision),
        }
    }

    /// Checks a command. It accepts all that any release has logged, which is more than [`admit`](Self::admit) does.
    ///
    /// # Errors
    /// The reason for which it is invalid.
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
                at_most(
                    "The number of indexes",
                    self.indexes.size() + 1,
                    INDEXES_MAX,
                )?;
                Definition::parse(name, words)?
            }
            "FT.ALTER" => {
                let mut definition = Definition::clone(self.find(name)?);
                // The logs of earlier releases may have it.
                words.has(SKIP_SCAN);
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
            "FT.SYNUPDATE" => {
                let definition = Definition::clone(self.find(name)?).with_synonyms(words)?;
                return Ok(Revision::Define(Arc::new(definition)));
            }
            "FT.DICTADD" | "FT.DICTDEL" => return self.check_dictionary(verb, name, words),
            VACANCY => {
                let index = self.find(name)?.name[..].into();
                return Ok(Revision::Vacancy(index, Vacancy::parse(words)?));
            }
            _ => return self.check_alias(verb, name, words),
        };
        let head = [verb.as_bytes(), &definition.name];
        definition
            .commands
            .push(head.into_iter().chain(command.skip(2).iter()).collect());
        Ok(Revision::Define(Arc::new(definition)))
    }

    fn check_dictionary(&self, verb: &str, name: &[u8], words: Words<'_>) -> Result<Revision> {
        let all = match verb {
            "FT.DICTADD" => self.dictionaries.clone().with(name, words.0)?,
            _ => self.dictionaries.clone().without(name, words.0),
        };
        let changed = all.words.abs_diff(self.dictionaries.words);
        Ok(Revision::Dictionaries(all, changed))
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
                    self.aliases.size() + usize::from(!exists),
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
                let old = self.indexes.get(&definition.name[..]);
                self.synonym_bytes -= old.map_or(0, |it| it.synonyms.bytes);
                self.synonym_bytes += definition.synonyms.bytes;
                (self.indexes).insert_mut(definition.name[..].into(), definition);
            }
            Revision::Drop(definition, _) => {
                let name = &definition.name[..];
                self.synonym_bytes -= definition.synonyms.bytes;
                self.indexes.remove_mut(name);
                self.vacancies.remove_mut(name);
                for (alias, _) in self.aliases.clone().iter().filter(|it| **it.1 == *name) {
                    self.aliases.remove_mut(alias);
                }
            }
            Revision::Alias(alias, Some(index)) => self.aliases.insert_mut(alias, index),
            Revision::Alias(alias, None) => _ = self.aliases.remove_mut(&alias),
            Revision::Dictionaries(all, _) => self.dictionaries = all,
            Revision::Vacancy(index, vacancy) => self.vacancies.insert_mut(index, vacancy),
        }
    }
}
