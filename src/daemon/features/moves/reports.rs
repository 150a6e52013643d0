//! CLUSTER RANGES, PREFIXES and CROSSINGS. Each replies with rows of named fields.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::forecast::Forecast;
use super::warnings::Outlook;
use crate::command::codec::Key;
use crate::command::layout::{Layout, POSITIONS};
use crate::command::ranges::{MAIN, Move, PREFIX_BYTES_MAX, Ranges, common_len};
use crate::compact::{CollectMap, CompactSort};
use crate::features::moves::state::Moves;
use crate::node::Node;
use crate::node::stats::overview::number_in;
use crate::store::census::Census;
use crate::wire::reply::Reply;

/// Rows of PREFIXES and CROSSINGS.
const ROWS_MAX: usize = 20;
/// A prefix with a smaller part of all bytes is not worth spreading.
const WORTH_DIVISOR: u64 = 20;
/// Nor is one that takes a smaller part of the memory limit of each member: it would relieve none.
const LIMIT_DIVISOR: u64 = 100;

enum Field<'f> {
    Text(&'f [u8]),
    Texts(&'f [String]),
    Count(u64),
}

fn put_row(reply: &mut Reply<'_>, fields: &[(&str, Field<'_>)]) {
    reply.map(fields.len());
    for (name, field) in fields {
        reply.bulk(name.as_bytes());
        match field {
            Field::Text(text) => reply.bulk(text),
            Field::Texts(texts) => {
                reply.array(texts.len());
                texts.iter().for_each(|it| reply.bulk(it.as_bytes()));
            }
            Field::Count(count) => reply.int(count.cast_signed()),
        }
    }
}

fn placement(ranges: &Ranges, prefix: &[u8]) -> Field<'static> {
    Field::Text(if ranges.range_of(prefix).1 {
        b"spread"
    } else {
        b"main"
    })
}

/// The ranges after the accepted moves, those that these end, and the keys that are elsewhere.
pub(super) fn ranges(moves: &Moves, layout: &Layout, shards: &[Census], reply: &mut Reply<'_>) {
    let (goal, mut all) = (layout.goal(), layout.from.clone());
    all.prefixes.extend(
        layout
            .to
            .prefixes
            .clone()
            .into_iter()
            .chain(goal.prefixes.clone()),
    );
    let mut sizes: BTreeMap<&[u8], [u64; 2]> = all
        .prefixes
        .keys()
        .map(|it| (&it[..], [0; 2]))
        .collect_map();
    for share in shards.iter().flat_map(|it| &it.shares) {
        let [keys, bytes] = sizes.entry(all.range_of(&share.name.text).0).or_default();
        (*keys, *bytes) = (*keys + share.keys, *bytes + share.bytes);
    }
    let exceptions = exceptions(moves, layout);
    reply.array(sizes.len() + exceptions.len());
    let mut put = |prefix: &[u8],
                   place: Field<'_>,
                   [keys, bytes]: [u64; 2],
                   (state, progress, reason): (&str, u64, &str)| {
        put_row(
            reply,
            &[
                ("prefix", Field::Text(prefix)),
                ("placement", place),
                ("keys", Field::Count(keys)),
                ("bytes", Field::Count(bytes)),
                ("state", Field::Text(state.as_bytes())),
                ("progress", Field::Count(progress)),
                ("reason", Field::Text(reason.as_bytes())),
            ],
        );
    };
    let progress = ((POSITIONS - layout.boundary.left) * 100 / POSITIONS).min(99);
    let copied = layout.copying().map_or_else(String::new, |it| {
        let name = it.bundle.name();
        let name = name[..name.len().min(PREFIX_BYTES_MAX)].escape_ascii();
        format!("the large tag or key \"{name}\" moves in pieces")
    });
    for (prefix, size) in sizes {
        let state = match (
            layout.from.differs_at(&layout.to, prefix),
            &moves.mover.pause,
        ) {
            (true, Some(reason)) => ("paused", progress, reason.as_str()),
            (true, None) => ("moving", progress, copied.as_str()),
            (false, _) if layout.to.differs_at(&goal, prefix) => ("queued", 0, ""),
            (false, _) => ("stable", 100, ""),
        };
        put(prefix, placement(&goal, prefix), size, state);
    }
    for (name, state, reason) in &exceptions {
        let progress = if *state == "stable" { 100 } else { progress };
        put(
            name,
            Field::Text(b"pinned"),
            [0; 2],
            (state, progress, reason),
        );
    }
}

/// The keys and tags that are not where their ranges place them, each with its state and the reason.
fn exceptions<'l>(moves: &Moves, layout: &'l Layout) -> Vec<(&'l [u8], &'static str, String)> {
    let pinned = layout.to.pinned.iter().map(|(key, shard)| {
        let reason =
            format!("this key stays in shard {shard} until its own move: it had more than 16 MiB");
        (&key[..], "stable", reason)
    });
    let stayed = layout.to.stayed.iter().map(|(name, (shard, hindrance))| {
        let reason = format!(
            "the keys with this name or tag stay in shard {shard}: {}",
            hindrance.text()
        );
        (&name[..], "stable", reason)
    });
    // The running move brings these to their ranges, unless it has passed them.
    let is_ahead = |name: &&Key| {
        !layout.to.stayed.contains_key(*name) && layout.owner(name) != layout.to.owner(name)
    };
    let is_uniting = layout.moves.first() == Some(&Move::Unite);
    let uniting = layout.from.pinned.keys().filter(|_| is_uniting);
    let moving = uniting.chain(layout.from.stayed.keys().filter(is_ahead));
    let moving = moving.map(|name| match &moves.mover.pause {
        Some(reason) => (&name[..], "paused", reason.clone()),
        None => (&name[..], "moving", String::new()),
    });
    pinned.chain(stayed).chain(moving).collect()
}

/// The beginning of a name that its family shares: up to the first separator after a word, or else the first digit.
fn family(name: &[u8]) -> &[u8] {
    let separator = name
        .windows(2)
        .position(|it| !is_separator(&it[0]) && is_separator(&it[1]));
    &name[..separator
        .map(|at| at + 2)
        .or_else(|| name.iter().position(u8::is_ascii_digit))
        .unwrap_or(name.len())]
}

fn is_separator(byte: &u8) -> bool {
    byte.is_ascii_punctuation()
}

/// The family of a name, or its range if that is narrower.
fn group<'n>(ranges: &Ranges, name: &'n [u8]) -> &'n [u8] {
    &name[..family(name).len().max(ranges.range_of(name).0.len())]
}

/// The prefixes with the most bytes: each with its keys and its bytes.
fn largest<'c>(goal: &Ranges, shards: &'c [Census]) -> Vec<(&'c [u8], u64, u64)> {
    let mut groups = BTreeMap::<&[u8], (&[u8], u64, u64)>::new();
    for share in shards.iter().flat_map(|it| &it.shares) {
        let name = &share.name.text[..];
        let (common, keys, bytes) = groups.entry(group(goal, name)).or_insert((name, 0, 0));
        (*common, *keys, *bytes) = (
            &name[..common_len(common, name)],
            *keys + share.keys,
            *bytes + share.bytes,
        );
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.compact_sort_by_key(|(_, (.., bytes))| Reverse(*bytes));
    let rows = groups
        .into_iter()
        .take(ROWS_MAX)
        .map(|(group, (common, keys, bytes))| {
            let longest = common
                .iter()
                .rposition(is_separator)
                .filter(|_| !goal.prefixes.contains_key(group) && !group.ends_with(b":"));
            (
                &common[..longest.map_or(0, |at| at + 1).max(group.len())],
                keys,
                bytes,
            )
        });
    rows.collect()
}

/// The keys and the bytes of the names with a prefix.
fn size_of_prefix(shards: &[Census], prefix: &[u8]) -> (u64, u64) {
    let shares = shards.iter().flat_map(|it| &it.shares);
    let own = shares.filter(|it| it.name.text.starts_with(prefix));
    own.fold((0, 0), |(keys, bytes), it| {
        (keys + it.keys, bytes + it.bytes)
    })
}

/// The lowest limit on memory that a member has reported; 0 if none has.
fn lowest_memory_limit(node: &Node) -> u64 {
    let members = node
        .cluster
        .place()
        .into_iter()
        .flat_map(|(map, _)| map.nodes.keys());
    let limits = members.filter_map(|&id| number_in(&node.state_of(id), "memory_limit"));
    limits.min().unwrap_or(0)
}

/// The largest prefixes or the chosen one, with advice. A cluster with one shard would spread them over
/// `default_shards`.
pub(super) fn prefixes(
    node: &Node,
    (layout, default_shards): (&Layout, u16),
    (shards, chosen): (&[Census], Option<&[u8]>),
    reply: &mut Reply<'_>,
) {
    let (goal, (_, total)) = (layout.goal(), size_of_prefix(shards, b""));
    let rows = match chosen.map(|it| (it, size_of_prefix(shards, it))) {
        Some((prefix, (keys, bytes))) => vec![(prefix, keys, bytes)],
        None => largest(&goal, shards),
    };
    let bytes_min = (total / WORTH_DIVISOR).max(lowest_memory_limit(node) / LIMIT_DIVISOR);
    reply.array(rows.len());
    for (prefix, keys, bytes) in rows {
        let spread = goal.after(
            &Move::Spread(prefix.into(), default_shards),
            layout.first_shards,
        );
        let (forecast, is_spread) = (
            Forecast::of(&node.moves.writes, prefix, &spread),
            goal.range_of(prefix).1 && goal.slots.shards > 1,
        );
        // Only `main` is sampled, so the other commands on a spread prefix are unknown.
        let outlook = match is_spread {
            true => Outlook::default(),
            false => Outlook::of(&node.moves, shards, prefix, &spread),
        };
        let (advice, reason) = match (is_spread, forecast.objection.as_deref()) {
            (true, _) if forecast.has_hot_key => {
                ("gather", "writes across shards wait for its hottest key")
            }
            (true, _) => ("keep", "it is spread"),
            (false, Some(objection)) => ("keep", objection),
            (false, None) if keys < spread.slots.shards.into() => ("keep", "it has too few keys"),
            (false, None) if bytes < bytes_min => ("keep", "it takes little memory"),
            (false, None) if outlook.is_mostly_slow => {
                ("keep", "most of its commands would be slow")
            }
            (false, None) => (
                "spread",
                "it takes much memory, and few of its writes would cross shards",
            ),
        };
        let crossing = (forecast.writes * forecast.percent as f64 / 100.0).ceil() as u64;
        let (writes, percent) = match is_spread {
            true => (0, 0),
            false => (forecast.writes.ceil() as u64, forecast.percent),
        };
        put_row(
            reply,
            &[
                ("prefix", Field::Text(prefix)),
                ("placement", placement(&goal, prefix)),
                ("keys", Field::Count(keys)),
                ("bytes", Field::Count(bytes)),
                ("writes_per_second", Field::Count(writes)),
                ("crossing_percent", Field::Count(percent)),
                ("crossings_per_second", Field::Count(crossing)),
                ("advice", Field::Text(advice.as_bytes())),
                ("reason", Field::Text(reason.as_bytes())),
                ("reads_per_second", Field::Count(outlook.reads)),
                ("crossing_reads_percent", Field::Count(outlook.percent)),
                ("warnings", Field::Texts(&outlook.warnings)),
            ],
        );
    }
}

/// The commands and scripts that have recently written across shards, by the prefix of the keys that they borrow.
pub(super) fn crossings(moves: &Moves, layout: &Layout, reply: &mut Reply<'_>) {
    let (writes, ranges, mut counts) = (
        &moves.writes,
        &layout.to,
        BTreeMap::<(&[u8], &str), u64>::new(),
    );
    for written in writes.recent.iter().filter(|it| it.crosses(ranges)) {
        let borrowed = written.names.iter().filter(|it| it.owner(ranges) != MAIN);
        for prefix in borrowed
            .map(|it| group(ranges, &it.text))
            .collect::<BTreeSet<_>>()
        {
            *counts.entry((prefix, &written.command)).or_default() += written.count;
        }
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.compact_sort_by_key(|it| Reverse(it.1));
    counts.truncate(ROWS_MAX);
    reply.array(counts.len());
    for ((prefix, command), count) in counts {
        let rate = Field::Count(writes.per_second(count).ceil() as u64);
        put_row(
            reply,
            &[
                ("prefix", Field::Text(prefix)),
                ("command", Field::Text(command.as_bytes())),
                ("per_second", rate),
            ],
        );
    }
}
