//! The distances between the terms of a query in one document. Each term has a list of ascending positions.

use super::query::Closeness;

/// Whether each term has a position such that all are close enough. No list is empty.
pub(super) fn are_close(terms: &mut [&[u32]], closeness: Closeness) -> bool {
    if terms.len() < 2 {
        return true;
    }
    let span_max = closeness
        .slop
        .map_or(u32::MAX, |it| it.saturating_add(terms.len() as u32 - 1));
    loop {
        for at in (1..terms.len()).filter(|_| closeness.is_ordered) {
            let before = terms[at - 1][0];
            terms[at] = &terms[at][terms[at].partition_point(|&it| it <= before)..];
            if terms[at].is_empty() {
                return false;
            }
        }
        let last = terms.iter().map(|it| it[0]).max().unwrap_or(0);
        match terms.iter_mut().min_by_key(|it| it[0]) {
            Some(first) if last - first[0] <= span_max => return true,
            Some(first) if first.len() > 1 => *first = &first[1..],
            _ => return false,
        }
    }
}

/// What the older scorers divide by: the Euclidean norm of the least distances between neighbours in the query.
pub(super) fn gap(terms: &[&[u32]]) -> f64 {
    let least = |pair: &[&[u32]]| {
        let distances = pair[0].iter().flat_map(|&own| {
            let after = pair[1].partition_point(|&it| it < own);
            pair[1][after.saturating_sub(1)..]
                .iter()
                .take(2)
                .map(move |it| it.abs_diff(own))
        });
        f64::from(distances.min().unwrap_or(0)).powi(2)
    };
    let placed = Vec::from_iter(terms.iter().copied().filter(|it| !it.is_empty()));
    match placed.windows(2).map(least).sum::<f64>() {
        sum if sum > 0.0 => sum.sqrt().floor(),
        _ => terms.len().saturating_sub(1).max(1) as f64,
    }
}
