//! The order of the documents of a segment by a `SORTABLE` text or tag. The first query that needs it computes it.

use super::cell::Cell;
use super::error::{Result, TIMEOUT};
use super::limits::Allowance;
use super::loading::{Loader, Match};
use super::part::Part;

/// The rank of a document without a value.
pub(super) const MISSING: u32 = u32::MAX;
/// A query computes the ranks if it has matched this part of the documents. Otherwise it loads its own values.
const MATCHED_DIVISOR: usize = 8;

/// By document: a number with the order of its sort key. `None` if the loader has none, they are not worth computing
/// for so many `hits`, or that fails.
pub(super) fn of<'s>(
    part: &'s Part,
    loader: &Loader<'_>,
    hits: usize,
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
    if ranks.get().is_none() && hits >= segment.documents.len() / MATCHED_DIVISOR {
        match compute(part, loader, allowance) {
            Ok(computed) => _ = ranks.set(computed),
            Err(error) if error == TIMEOUT => return Err(error),
            // The error of a value counts only if the query has matched it.
            Err(_) => {}
        }
    }
    Ok(ranks.get().map(|it| &it[..]))
}

fn compute(part: &Part, loader: &Loader<'_>, allowance: &Allowance<'_>) -> Result<Box<[u32]>> {
    let (segment, mut values, mut bytes) = (&*part.segment, Vec::new(), 0);
    for doc in segment.docs() {
        let value = loader.load(Match {
            part,
            doc,
            score: 0.0,
        })?;
        bytes += size_of::<(Cell, u32)>() + value.as_ref().map_or(0, Cell::bytes);
        allowance.check(bytes)?;
        values.extend(value.map(|it| (it, doc)));
    }
    values.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    let mut ranks = vec![MISSING; segment.documents.len()];
    for (rank, equal) in (0..).zip(values.chunk_by(|one, next| one.0 == next.0)) {
        for (_, doc) in equal {
            ranks[*doc as usize] = rank;
        }
    }
    Ok(ranks.into())
}
