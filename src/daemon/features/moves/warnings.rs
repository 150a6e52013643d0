//! What would be slow if a prefix were spread, besides its [writes across shards](super::forecast): reads, scripts,
//! commands on all keys, and large keys and tags. A warning informs the operator; it refuses no move.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::forecast::{PERCENT_MAX, SAMPLES_MIN};
use super::samples::Sample;
use super::state::Moves;
use crate::command::ranges::Ranges;
use crate::compact::CompactSort;
use crate::store::census::{Census, Name};

/// Warnings of one kind.
const WARNINGS_MAX: usize = 3;
/// A key or tag with so many bytes is worth a warning, although no command uses it across shards.
const HUGE_BYTES: u64 = 16 << 20;
const MIB: u64 = 1 << 20;

/// The prospects of a prefix in `main`.
#[derive(Default)]
pub(super) struct Outlook {
    /// Its reads per second.
    pub reads: u64,
    /// The share of those that would cross shards.
    pub percent: u64,
    /// Whether most of its units would cross shards, or keep their connection to one shard at a time.
    pub is_mostly_slow: bool,
    /// Sentences for the operator, without their full stop.
    pub warnings: Vec<String>,
}

impl Outlook {
    /// For the names with a prefix that are spread in these ranges.
    pub(super) fn of(moves: &Moves, shards: &[Census], prefix: &[u8], ranges: &Ranges) -> Outlook {
        let is_own = |name: &Name| name.text.starts_with(prefix) && ranges.range_of(&name.text).1;
        let [reads, writes] = [&moves.reads, &moves.writes].map(|samples| {
            let own = samples
                .recent
                .iter()
                .filter(|it| it.names.iter().any(is_own));
            own.collect::<Vec<&Sample>>()
        });
        let all = || reads.iter().chain(&writes).copied();
        let crossing = || reads.iter().copied().filter(|it| it.crosses(ranges));
        let count = total(reads.iter().copied());
        let percent = (100 * total(crossing())).checked_div(count).unwrap_or(0);
        let mut warnings = Vec::new();
        if percent > PERCENT_MAX && crossing().count() as u64 >= SAMPLES_MIN {
            let names = commands(crossing(), 1).join(", ");
            warnings.push(format!(
                "{percent} % of its reads would cross shards, such as {names}"
            ));
        }
        // Unproved scripts are still pipelined with each other if they have one shard, as those of a tagged queue.
        let unproved = || all().filter(|it| it.is_unproved);
        let homes: BTreeSet<u16> = unproved().map(|it| it.names[0].owner(ranges)).collect();
        warnings.extend(commands(unproved(), SAMPLES_MIN).into_iter().map(|it| {
            format!(
                "{it} may use undeclared keys, so its connections would use one shard at a time"
            )
        }));
        let missing = commands(all().filter(|it| it.misses_keys(ranges)), SAMPLES_MIN);
        warnings.extend(missing.into_iter().map(|it| {
            format!("{it} would run again for undeclared keys of other shards: declare them, or give them one {{tag}}")
        }));
        let listings = commands(moves.listings.recent.iter(), SAMPLES_MIN);
        warnings.extend(
            listings
                .into_iter()
                .map(|it| format!("{it} would wait for all shards")),
        );
        warnings.extend(borrowed_keys(all(), ranges, is_own));
        warnings.extend(huge_names(all(), shards, is_own));
        let is_slow = |it: &&Sample| it.crosses(ranges) || it.is_unproved && homes.len() > 1;
        // The two kinds of samples may cover different times.
        let rate = |is_counted: &dyn Fn(&&Sample) -> bool| {
            let [read, written] =
                [&reads, &writes].map(|it| total(it.iter().copied().filter(is_counted)));
            moves.reads.per_second(read) + moves.writes.per_second(written)
        };
        Outlook {
            reads: moves.reads.per_second(count).ceil() as u64,
            percent,
            is_mostly_slow: all().filter(is_slow).count() as u64 >= SAMPLES_MIN
                && 2.0 * rate(&is_slow) > rate(&|_| true),
            warnings,
        }
    }
}

/// The number of units for which samples stand.
fn total<'s>(samples: impl Iterator<Item = &'s Sample>) -> u64 {
    samples.map(|it| it.count).sum()
}

/// The most frequent commands that have so many samples.
fn commands<'s>(samples: impl Iterator<Item = &'s Sample>, samples_min: u64) -> Vec<&'s str> {
    let mut counts = BTreeMap::<&str, (u64, u64)>::new();
    for sample in samples {
        let (units, samples) = counts.entry(&sample.command).or_default();
        (*units, *samples) = (*units + sample.count, *samples + 1);
    }
    let counts = counts.into_iter().filter(|(_, it)| it.1 >= samples_min);
    greatest(counts.map(|(command, it)| (command, it.0)))
        .map(|it| it.0)
        .collect()
}

/// The items with the greatest numbers, in falling order.
fn greatest<T>(items: impl IntoIterator<Item = (T, u64)>) -> impl Iterator<Item = (T, u64)> {
    let mut items: Vec<(T, u64)> = items.into_iter().collect();
    items.compact_sort_by_key(|it| Reverse(it.1));
    items.into_iter().take(WARNINGS_MAX)
}

/// Warnings on the large keys that units would use across shards.
fn borrowed_keys<'s>(
    samples: impl Iterator<Item = &'s Sample>,
    ranges: &Ranges,
    is_own: impl Fn(&Name) -> bool,
) -> Vec<String> {
    let mut sizes = BTreeMap::new();
    for sample in samples.filter(|it| it.crosses(ranges)) {
        if let Some((key, bytes)) = sample.large.as_ref().filter(|it| is_own(&Name::of(&it.0))) {
            sizes.insert((key, &sample.command), *bytes as u64);
        }
    }
    let warnings = greatest(sizes).map(|((key, command), bytes)| {
        let (key, size) = (key.escape_ascii(), bytes / MIB);
        format!("{command} would use the key \"{key}\" of {size} MiB across shards, which may take further rounds or a copy")
    });
    warnings.collect()
}

/// Warnings on the huge keys and tags that units have used, or that a census has found.
fn huge_names<'s>(
    samples: impl Iterator<Item = &'s Sample>,
    shards: &[Census],
    is_own: impl Fn(&Name) -> bool,
) -> Vec<String> {
    // By name: its shares, the bytes for which they stand, and the bytes of the sampled keys alone.
    let mut sums = BTreeMap::<&Name, [u64; 3]>::new();
    for share in shards
        .iter()
        .flat_map(|it| &it.shares)
        .filter(|it| is_own(&it.name))
    {
        let [count, estimated, certain] = sums.entry(&share.name).or_default();
        *count += 1;
        *estimated += share.bytes;
        *certain += share.bytes / share.keys.max(1);
    }
    let mut sizes = BTreeMap::<Name, u64>::new();
    for (name, [count, estimated, certain]) in sums {
        let bytes = if count >= SAMPLES_MIN {
            estimated
        } else {
            certain
        };
        sizes.extend((bytes >= HUGE_BYTES).then(|| (name.clone(), bytes)));
    }
    for (key, bytes) in samples.filter_map(|it| it.large.as_ref()) {
        let size = sizes.entry(Name::of(key)).or_default();
        *size = (*size).max(*bytes as u64);
    }
    sizes.retain(|name, bytes| is_own(name) && *bytes >= HUGE_BYTES);
    let warnings = greatest(sizes).map(|(name, bytes)| {
        let (name, size) = (name.text.escape_ascii(), bytes / MIB);
        format!("the key or tag \"{name}\" has about {size} MiB, which would all be in one shard")
    });
    warnings.collect()
}
