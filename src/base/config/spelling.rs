//! Suggestions for misspelt names.

/// The name that is most similar to `typed`: at most one edit apart, two if `typed` is longer than five letters. An
/// edit inserts, removes or replaces a letter, or swaps two neighbours.
pub fn nearest<'n>(typed: &[u8], names: impl Iterator<Item = &'n str>) -> Option<&'n str> {
    let typed = typed.to_ascii_lowercase();
    let edits_max = if typed.len() > 5 { 2 } else { 1 };
    names
        .map(|name| (edits(&typed, name.as_bytes()), name))
        .filter(|&(edits, name)| edits <= edits_max && edits < name.len())
        .min_by_key(|&(edits, name)| (edits, name.len().abs_diff(typed.len())))
        .map(|(_, name)| name)
}

/// The optimal string alignment distance, or `usize::MAX` if the lengths differ by more than two.
fn edits(typed: &[u8], name: &[u8]) -> usize {
    if typed.len().abs_diff(name.len()) > 2 {
        return usize::MAX;
    }
    let width = name.len() + 1;
    let mut cost = vec![0; (typed.len() + 1) * width];
    for i in 0..=typed.len() {
        for j in 0..width {
            cost[i * width + j] = if i == 0 || j == 0 {
                i + j
            } else {
                let wrong = usize::from(typed[i - 1] != name[j - 1]);
                let mut best = (cost[(i - 1) * width + j] + 1)
                    .min(cost[i * width + j - 1] + 1)
                    .min(cost[(i - 1) * width + j - 1] + wrong);
                if i > 1 && j > 1 && typed[i - 1] == name[j - 2] && typed[i - 2] == name[j - 1] {
                    best = best.min(cost[(i - 2) * width + j - 2] + 1);
                }
                best
            };
        }
    }
    cost[cost.len() - 1]
}
