//! The shard of each key and the leader of each shard, from `INFO ROUTES` of a cluster with several shards.
//!
//! The balancer needs them only to choose nodes: with outdated ones, a command takes a detour.

use std::collections::BTreeMap;

use crate::command::ranges::{MAIN, Ranges};
use crate::command::spec::CommandSpec;
use crate::slot;
use crate::wire::http::percent_decoded;
use crate::wire::request::Args;

/// Which node has which keys.
#[derive(Debug, PartialEq, Eq)]
pub struct Routes {
    /// Only their prefixes are used.
    ranges: Ranges,
    /// The first slot and the shard of each run of slots, in ascending order.
    runs: Vec<(u16, u16)>,
    /// The leaders that are known, by shard.
    leaders: BTreeMap<u16, usize>,
    /// Otherwise keys are moving, or have stayed behind: two keys may be in one shard although these name two.
    pub are_exact: bool,
}

/// The items of a field, `name=number,…`; `None` if one is malformed.
fn pairs<T>(list: &str, name: impl Fn(&str) -> Option<T>) -> Option<Vec<(T, u32)>> {
    let pair = |item: &str| {
        let (left, right) = item.split_once('=')?;
        Some((name(left)?, right.parse().ok()?))
    };
    list.split_terminator(',').map(pair).collect()
}

impl Routes {
    /// Reads the fields of INFO. `node_of`: the balancer's number for a member. Returns `None` if no prefix is spread.
    pub fn parse(
        fields: &BTreeMap<&str, &str>,
        node_of: impl Fn(u32) -> Option<usize>,
    ) -> Option<Routes> {
        let number = |text: &str| text.parse::<u16>().ok();
        let prefixes = pairs(fields.get("marline_prefixes")?, percent_decoded)?;
        let runs = pairs(fields.get("marline_slots")?, number)?.into_iter();
        let runs = runs.map(|(first, shard)| Some((first, u16::try_from(shard).ok()?)));
        let leaders = pairs(fields.get("marline_leaders")?, number)?.into_iter();
        let leaders = leaders.filter_map(|(shard, member)| Some((shard, node_of(member)?)));
        let mut ranges = Ranges::first(1);
        let prefixes = prefixes.into_iter();
        (ranges.prefixes)
            .extend(prefixes.map(|(prefix, is_spread)| (prefix.into(), is_spread == 1)));
        let is_spread = ranges.prefixes.values().any(|&it| it);
        is_spread.then_some(Routes {
            ranges,
            runs: runs.collect::<Option<_>>()?,
            leaders: leaders.collect(),
            are_exact: fields.get("marline_exact_routes") == Some(&"1"),
        })
    }

    /// The shard of a key.
    pub fn shard_of(&self, key: &[u8]) -> u16 {
        if !self.ranges.range_of(slot::hash_tag(key)).1 {
            return MAIN;
        }
        let slot = slot::of_key(key);
        let before = &self.runs[..self.runs.partition_point(|it| it.0 <= slot)];
        before.last().map_or(MAIN, |it| it.1)
    }

    /// The shard of all keys of a command; `None` if it has none, or keys of several.
    #[inline]
    pub fn shard_of_command(&self, spec: &CommandSpec, args: Args<'_>) -> Option<u16> {
        let keys = spec.keys.positions(args).filter_map(|at| args.get(at));
        let mut shards = keys.map(|key| self.shard_of(key));
        shards.next().filter(|&first| shards.all(|it| it == first))
    }

    /// Whether a write in this shard follows all earlier writes of its client: in `main`, if the cluster has begun with
    /// that one. It then has no slots.
    #[inline]
    pub fn is_last(&self, shard: u16) -> bool {
        shard == MAIN && self.runs.iter().all(|it| it.1 != MAIN)
    }

    /// The node that leads a shard.
    pub fn leader(&self, shard: u16) -> Option<usize> {
        self.leaders.get(&shard).copied()
    }

    /// The leader of each shard.
    pub fn leaders(&self) -> impl Iterator<Item = usize> {
        self.leaders.values().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(prefixes: &str, slots: &str) -> Option<Routes> {
        let fields = BTreeMap::from([
            ("marline_prefixes", prefixes),
            ("marline_slots", slots),
            ("marline_leaders", "0=1,1=2,2=9"),
        ]);
        Routes::parse(&fields, |it| (it < 9).then_some(it as usize + 10))
    }

    #[test]
    fn a_key_is_in_the_shard_of_its_slot_if_its_prefix_is_spread() {
        // `a` has slot 15495, `b` 3300.
        let routes = parse("=1,c%3A=0", "0=1,8192=2").unwrap();
        let shards = ["a", "b", "c:1", "c:{b}"].map(|it| routes.shard_of(it.as_bytes()));
        assert_eq!(shards, [2, 1, MAIN, 1]);
        assert_eq!(
            [0, 1, 2].map(|it| routes.leader(it)),
            [Some(11), Some(12), None]
        );
    }

    #[test]
    fn there_are_no_routes_without_a_spread_prefix_or_with_a_malformed_field() {
        assert!(parse("=0", "0=1").is_none());
        assert!(parse("=1", "0=70000").is_none());
        assert!(parse("=1,%", "0=1").is_none());
    }
}
