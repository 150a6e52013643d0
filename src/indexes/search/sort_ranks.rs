//! The order of the documents of a segment by a `SORTABLE` text or tag. The first query that needs it computes it.

use super::cell::Cell;
use super::cold::LastRead;
use super::error::{Result, TIMEOUT};
use super::limits::Allowance;
use super::loading::{Loader, Match};
use super::matching::Hit;
use super::part::Part;
use super::segment::Ranks;

/// The rank of a document without a value.
pub(super) const MISSING: u32 = u32::MAX;
/// The rank of a cold document that was dead for the query that computed the ranks. An older view may still have it.
const UNKNOWN: u32 = MISSING - 1;
/// A query computes the ranks if it has matched this part of the documents. Otherwise it loads its own values.
const MATCHED_DIVISOR: usize = 8;

/// By document: a number with the order of its sort key. `None` if the loader has none, they are not worth computing
/// for these `hits`, that fails, or the rank of a hit is unknown.
pub(super) fn of<'s>(
    part: &'s Part,
    loader: &Loader<'_>,
    hits: &[Hit],
    allowance: &Allowance<'_>,
) -> Result<Option<&'s [u32]>> {
    let &Loader::Leading {
        sortable: Some(field),
        ..
    } = loader
    else {
        return Ok(None);
    };
    let segment = &*part.segment;
    let ranks = &segment.columns[field].sort_ranks;
    if ranks.get().is_none() && hits.len() >= segment.documents.len() / MATCHED_DIVISOR {
        match compute(part, loader, allowance) {
            Ok(computed) => _ = ranks.set(computed),
            Err(error) if error == TIMEOUT => return Err(error),
            // The error of a value counts only if the query has matched it.
            Err(_) => {}
        }
    }
    let has_all = |it: &&Ranks| {
        !it.has_gaps || (hits.iter()).all(|hit| it.by_document[hit.doc as usize] != UNKNOWN)
    };
    Ok(ranks.get().filter(has_all).map(|it| &it.by_document[..]))
}

fn compute(part: &Part, loader: &Loader<'_>, allowance: &Allowance<'_>) -> Result<Ranks> {
    let (segment, mut values, mut bytes) = (&*part.segment, Vec::new(), 0);
    let (mut ranks, mut has_gaps) = (vec![MISSING; segment.documents.len()], false);
    for doc in segment.docs() {
        // Its value may be gone from the disk.
        if part.dead.contains(doc) && part.document(doc).cold().is_some() {
            (ranks[doc as usize], has_gaps) = (UNKNOWN, true);
            continue;
        }
        let score = 0.0;
        let value = loader.load(Match { part, doc, score }, &LastRead::default())?;
        bytes += size_of::<(Cell, u32)>() + value.as_ref().map_or(0, Cell::bytes);
        allowance.check(bytes)?;
        values.extend(value.map(|it| (it, doc)));
    }
    values.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    for (rank, equal) in (0..).zip(values.chunk_by(|one, next| one.0 == next.0)) {
        for (_, doc) in equal {
            ranks[*doc as usize] = rank;
        }
    }
    Ok(Ranks {
        by_document: ranks.into(),
        has_gaps,
    })
}
