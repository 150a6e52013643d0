//! The synonyms of an index. A query looks them up, so a change needs no new segments.

use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use twox_hash::XxHash3_64;

use super::error::{Result, at_most};
use super::limits::{GROUPS_MAX, PATTERN_BYTES_MAX, SYNONYMS_MAX};
use super::results::bulk;
use crate::json::answer::Answer;
use crate::wire::rdb::index::synonym_commands;
use crate::wire::request::OwnedArgs;

/// About the bytes of a word in a group, besides its text.
pub(super) const MEMBER_BYTES: usize = 512;

/// Sorted texts. A clone takes constant time.
pub(super) type Set = RedBlackTreeSetSync<Arc<[u8]>>;

/// Words with the same meaning.
#[derive(Debug, Clone)]
pub(super) struct Group {
    pub(super) id: Arc<[u8]>,
    pub(super) terms: Set,
}

/// All groups. A clone takes constant time.
#[derive(Clone, Default)]
pub struct Synonyms {
    /// By id: the terms.
    groups: RedBlackTreeMapSync<Arc<[u8]>, Set>,
    /// By term: the ids.
    terms: RedBlackTreeMapSync<Arc<[u8]>, Set>,
    members: usize,
    /// About the bytes of their memory.
    pub(super) bytes: usize,
    /// The sum of the hashes of all members, which does not depend on their order.
    pub(super) hash: u64,
}

/// Adds a text to the set of a name. Returns the size of that set, unless it had the text.
fn insert(
    all: &mut RedBlackTreeMapSync<Arc<[u8]>, Set>,
    name: &Arc<[u8]>,
    text: &Arc<[u8]>,
) -> Option<usize> {
    let mut set = all.get(name).cloned().unwrap_or_default();
    if set.contains(text) {
        return None;
    }
    set.insert_mut(Arc::clone(text));
    let size = set.size();
    all.insert_mut(Arc::clone(name), set);
    Some(size)
}

impl Synonyms {
    /// Adds terms to a group.
    pub(super) fn add(&mut self, id: &[u8], terms: impl Iterator<Item = Vec<u8>>) -> Result<()> {
        at_most("The length of a group's id", id.len(), PATTERN_BYTES_MAX)?;
        let id = Arc::from(id);
        for term in terms.map(Arc::<[u8]>::from) {
            crate::pulse::tick(1);
            at_most("The length of a synonym", term.len(), PATTERN_BYTES_MAX)?;
            let Some(groups) = insert(&mut self.terms, &term, &id) else {
                continue;
            };
            insert(&mut self.groups, &id, &term);
            at_most("The number of the groups of a word", groups, GROUPS_MAX)?;
            self.members = at_most("The number of synonyms", self.members + 1, SYNONYMS_MAX)?;
            self.bytes += MEMBER_BYTES + id.len() + term.len();
            let hash = XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(&id), &term);
            self.hash = self.hash.wrapping_add(hash);
        }
        Ok(())
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.members == 0
    }

    /// The groups of a term.
    pub(super) fn of(&self, term: &[u8]) -> impl Iterator<Item = Group> {
        let ids = self.terms.get(term).into_iter().flatten();
        ids.map(|id| Group {
            id: Arc::clone(id),
            terms: self.groups[id].clone(),
        })
    }

    /// The commands that give them to an index.
    pub(super) fn commands(&self, index: &[u8]) -> impl Iterator<Item = OwnedArgs> {
        self.groups.iter().flat_map(move |(id, terms)| {
            synonym_commands(index, id, &Vec::from_iter(terms.iter().map(|it| &it[..])))
        })
    }

    /// The reply to FT.SYNDUMP.
    pub fn dump(&self) -> Answer {
        let entry = |(term, ids): (_, &Set)| {
            crate::pulse::tick(1);
            [bulk(term), Answer::Array(ids.iter().map(bulk).collect())]
        };
        Answer::Map(self.terms.iter().flat_map(entry).collect())
    }
}
