//! `maxmemory` and the options for what happens when it is reached, as in Redis. The defaults that depend on the
//! memory of the process.

use super::table::{self, parse_bytes};
use super::values::{Origin, Values};

/// The lowest derived default, in bytes.
const DERIVED_BYTES_MIN: usize = 1 << 20;

/// Limits an option that is not configured to `bytes`, unless its default is lower. Returns its value.
pub(super) fn limit_default(values: &mut Values, name: &str, bytes: usize) -> usize {
    let size = |text: &str| parse_bytes(text).unwrap_or_default() as usize;
    if let Some((_, setting)) = table::find(name).filter(|_| !values.is_given(name)) {
        let bytes = size(setting.default).min(bytes.max(DERIVED_BYTES_MIN));
        let set = values.set(name, &bytes.to_string(), Origin::Default);
        set.expect("the value is between the option's minimum and its default");
    }
    size(values.get(name))
}

/// The limit of the memory, and which keys are evicted when it is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit {
    /// Bytes that the process may use; 0: unlimited.
    pub bytes_max: usize,
    /// `tiering-size`: bytes of the values that may be on disk only.
    pub cold_bytes_max: usize,
    /// Which keys are evicted; `None`: none, and writes that need memory are rejected.
    pub eviction: Option<Eviction>,
    /// Keys that are examined for each one that is evicted.
    pub samples: usize,
    /// `lfu-log-factor`: how slowly the counter of accesses grows.
    pub log_factor: u32,
    /// `lfu-decay-time`: minutes after which an unused counter is decremented; 0: never.
    pub decay_minutes: u32,
    /// `activedefrag`: whether values are moved out of sparse pages before memory is short.
    pub defragments: bool,
}

/// Which keys are evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Eviction {
    /// Only keys with an expiry.
    pub only_expiring: bool,
    /// Which ones first.
    pub order: EvictionOrder,
}

/// Which keys are evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionOrder {
    /// Those that were not used for the longest time.
    Lru,
    /// Those that were not modified for the longest time.
    Lrm,
    /// Those that are used least often.
    Lfu,
    /// Any.
    Random,
    /// Those that expire first.
    Ttl,
}

impl MemoryLimit {
    /// Reads valid options.
    pub(super) fn read(values: &Values) -> MemoryLimit {
        let number = |name: &str| values.get(name).parse().unwrap_or_default();
        MemoryLimit {
            bytes_max: parse_bytes(values.get("maxmemory")).unwrap_or_default() as usize,
            cold_bytes_max: parse_bytes(values.get("tiering-size")).unwrap_or_default() as usize,
            eviction: eviction(values.get("maxmemory-policy")),
            samples: number("maxmemory-samples") as usize,
            log_factor: number("lfu-log-factor"),
            decay_minutes: number("lfu-decay-time"),
            defragments: values.get("activedefrag") == "yes",
        }
    }
}

/// Why `tiering-size` cannot take effect with the other values, if it is set.
pub fn tiering_error(values: &Values) -> Option<&'static str> {
    match (values.get("maxmemory"), values.get("data")) {
        _ if values.get("tiering-size") == "0" => None,
        ("0", _) => Some("requires maxmemory, near which values are moved to the disk"),
        (_, "none") => Some("requires a data directory, but data is none"),
        _ => None,
    }
}

fn eviction(policy: &str) -> Option<Eviction> {
    let (keys, order) = policy.split_once('-')?;
    Some(Eviction {
        only_expiring: keys == "volatile",
        order: match order {
            "lru" => EvictionOrder::Lru,
            "lrm" => EvictionOrder::Lrm,
            "lfu" => EvictionOrder::Lfu,
            "ttl" => EvictionOrder::Ttl,
            _ => EvictionOrder::Random,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::super::table::EVICTION_POLICIES;
    use super::*;

    #[test]
    fn buffer_limits_follow_the_memory_unless_they_are_configured() {
        let limits = |values: &mut Values, bytes| {
            let mut options = super::super::Options::read(values).unwrap();
            options.fit_to_memory(values, bytes);
            [
                options.request_bytes_max,
                options.output_bytes_max,
                options.client_memory_max,
            ]
            .map(|it| it >> 20)
        };
        let mut values = Values::default();
        assert_eq!(limits(&mut values, 800 << 20), [100, 100, 200]);
        assert_eq!(values.get("client-output-limit"), "104857600");
        assert_eq!(limits(&mut values, 0), [1, 1, 1]);
        assert_eq!(limits(&mut values, 8 << 30), [1024, 1024, 2048]);
        assert_eq!(limits(&mut values, usize::MAX), [1024, 1024, 2048]);
        values
            .set("client-output-limit", "1gb", Origin::Flag)
            .unwrap();
        values
            .set("maxmemory-clients", "0", Origin::Command)
            .unwrap();
        assert_eq!(limits(&mut values, 800 << 20), [100, 1024, 0]);
    }

    #[test]
    fn every_policy_has_its_meaning() {
        assert_eq!(eviction("noeviction"), None);
        let meanings = EVICTION_POLICIES[1..]
            .iter()
            .filter_map(|policy| eviction(policy));
        let meanings: Vec<_> = meanings.map(|it| (it.only_expiring, it.order)).collect();
        use EvictionOrder::{Lfu, Lrm, Lru, Random, Ttl};
        let all = [Lru, Lrm, Lfu, Random].map(|order| (false, order));
        let volatile = [Lru, Lrm, Lfu, Random, Ttl].map(|order| (true, order));
        assert_eq!(meanings, [&all[..], &volatile[..]].concat());
    }
}
