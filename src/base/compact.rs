//! Sorts and maps with little machine code, for short lists that are not on the path of each request.
//!
//! The standard library compiles its stable sort again for each closure, and for each iterator that is collected into a
//! `BTreeMap`. Each copy costs the release build about a quarter of a second. The methods here have the same results.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Stable sorts that share one copy of the algorithm. They allocate, and call the comparison through a pointer.
pub trait CompactSort<T> {
    /// As `slice::sort_by`.
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As `slice::sort_by_key`.
    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.compact_sort_by(|one, other| key(one).cmp(&key(other)));
    }
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let mut places = sorted_places(self.len(), &mut |one, other| {
            compare(&self[one], &self[other])
        });
        for at in 0..self.len() {
            // Each swap puts one element into its place.
            while places[at] != at {
                let place = places[at];
                self.swap(at, place);
                places.swap(at, place);
            }
        }
    }
}

/// For each of `len` elements, its position after a stable sort. `compare` gets the current positions of two.
#[inline(never)]
fn sorted_places(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|&one, &other| compare(one, other));
    let mut places = vec![0; len];
    for (place, at) in order.into_iter().enumerate() {
        places[at] = place;
    }
    places
}

/// Collects pairs into a map by inserting them, which needs no sort.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// As `collect`: the last value of a key stays.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_equal_those_of_the_standard_library() {
        for len in 0..200_usize {
            let pairs: Vec<(usize, usize)> =
                (0..len).map(|at| ((at * at + len) % 17, at)).collect();
            let mut expected = pairs.clone();
            expected.sort_by_key(|it| it.0);
            let mut sorted = pairs.clone();
            sorted.compact_sort_by_key(|it| it.0);
            assert_eq!(sorted, expected);
            let map: BTreeMap<usize, usize> = pairs.iter().copied().collect();
            assert_eq!(pairs.into_iter().collect_map(), map);
        }
    }
}
