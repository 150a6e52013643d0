//! Gives the target of an export the indexes, aliases and dictionaries of the source. Its other indexes stay.

use std::collections::{BTreeMap, BTreeSet};

use super::keeper::Keeper;
use crate::compact::CollectMap;
use crate::tools::failure::Failure;
use crate::tools::transfer::indexes;
use crate::tools::transfer::link::{Link, info_field};
use crate::tools::transfer::writer::Writer;
use crate::wire::rdb::index::Index;
use crate::wire::request::OwnedArgs;

/// The indexes that were copied last.
#[derive(Default)]
pub(super) struct Definitions {
    /// By database, kind and name, each with whether the export has created it in the target.
    copied: BTreeMap<(u8, bool, Vec<u8>), (Index, bool)>,
    /// Whether those of the source may have changed since.
    pub(super) is_stale: bool,
    /// Whether the target may have lost some since.
    pub(super) may_be_lost: bool,
}

/// Whether an index has all synonyms of an earlier one. No command removes one.
fn has_synonyms(index: &Index, earlier: &Index) -> bool {
    fn members(index: &Index) -> impl Iterator<Item = (&[u8], &[u8])> {
        let commands = index.synonyms.iter().map(OwnedArgs::args);
        commands.flat_map(|it| it.skip(3).iter().map(move |word| (it.at(2), word)))
    }
    let all = BTreeSet::from_iter(members(index));
    members(earlier).all(|it| all.contains(&it))
}

impl Definitions {
    /// Takes the indexes of a standby as copied, so that equal ones are not built again, and dropped ones are removed.
    pub(super) fn of_standby(target: &mut Link<'_>) -> Result<Definitions, Failure> {
        let all = indexes::definitions(target)?
            .unwrap_or_default()
            .into_iter();
        Ok(Definitions {
            copied: all
                .map(|it| ((it.db, it.is_dictionary(), it.name.clone()), (it, true)))
                .collect_map(),
            ..Definitions::default()
        })
    }

    /// Copies the changes. An index with other fields is created again.
    pub(super) fn copy(
        &mut self,
        keeper: Option<&dyn Keeper>,
        source: &mut Link<'_>,
        target: &mut Writer<'_>,
    ) -> Result<(), Failure> {
        let may_be_lost = std::mem::take(&mut self.may_be_lost);
        if !std::mem::take(&mut self.is_stale) && !may_be_lost {
            return Ok(());
        }
        let current: BTreeMap<_, _> = match indexes::definitions(source)? {
            Ok(all) => all
                .into_iter()
                .map(|it| ((it.db, it.is_dictionary(), it.name.clone()), it))
                .collect_map(),
            Err(reason) => return Self::report_unread(source, target, &reason),
        };
        keeper.map_or(Ok(()), |it| it.before_writing(&mut std::iter::empty()))?;
        let mut kept = BTreeMap::new();
        for (name, (old, is_own)) in std::mem::take(&mut self.copied) {
            match current
                .get(&name)
                .filter(|it| it.commands == old.commands && has_synonyms(it, &old) && !may_be_lost)
            {
                Some(new) => {
                    for alias in old
                        .aliases
                        .iter()
                        .filter(|it| is_own && !new.aliases.contains(it))
                    {
                        indexes::remove(&mut target.link, old.db, "FT.ALIASDEL", alias)?;
                    }
                    kept.insert(name, (old, is_own));
                }
                None if old.is_dictionary() => {
                    let kept = current.get(&name).map_or(&[][..], |it| &it.commands);
                    indexes::remove_words(&mut target.link, &old, Some(&old.commands), kept)?;
                }
                None if is_own => {
                    indexes::remove(&mut target.link, old.db, "FT.DROPINDEX", &old.name)?;
                }
                None => {}
            }
        }
        for (name, index) in current {
            if kept
                .get(&name)
                .is_some_and(|(old, is_own)| *is_own && old.synonyms != index.synonyms)
            {
                target.add_synonyms(&index)?;
            }
            let is_own = match kept.get(&name) {
                Some((old, true)) if old.aliases != index.aliases => {
                    target.add_aliases(&index, "FT.ALIASUPDATE")?;
                    true
                }
                Some((_, is_own)) => *is_own,
                None => target.define(&index)?,
            };
            self.copied.insert(name, (index, is_own));
        }
        Ok(())
    }

    /// Reports that the source refuses to list its indexes, unless it is known to have none.
    fn report_unread(
        source: &mut Link<'_>,
        target: &mut Writer<'_>,
        reason: &str,
    ) -> Result<(), Failure> {
        let info = source.call(0, &[b"INFO", b"search"])?;
        match info_field(info.text().unwrap_or_default(), "search_number_of_indexes") {
            Some("0") => {}
            Some(_) => target.lose(format!("all search indexes: {reason}")),
            None => target.lose(format!(
                "the search indexes, if the source has any: {reason}"
            )),
        }
        Ok(())
    }
}
