//! Shared settings: options whose value from `CONFIG SET` holds on all nodes, instead of each node's own value.
//!
//! A node's own `maxmemory` describes its machine, so it remains a ceiling. `CONFIG SET` raises the ceiling of the node
//! that receives it, with a second entry `maxmemory@NODE` whose value is `OWN RAISED`, in bytes. That entry has no
//! effect after the node's own value has changed. The same holds for `tiering-size`.
//!
//! A node that is started with a [safer](is_safer) value than the stored one keeps it until the next `CONFIG SET` of
//! that setting. This command may repeat the stored value, so the entry `SETTING@repeats` counts such repetitions.
//! The keys of a member are evicted by their leaders. So it publishes a safer policy as `maxmemory-policy@NODE`, which
//! all members obey.

use std::collections::BTreeMap;

use crate::config::ignored_settings;
use crate::config::memory::tiering_error;
use crate::config::table::{self, Mutability};
use crate::config::values::{Origin, Values};

/// The value that removes a setting from the catalog.
pub const DEFAULT: &str = "default";

/// The name of the setting that chooses the keys to evict.
pub const POLICY: &str = "maxmemory-policy";
/// The names of the settings that have a ceiling.
pub const MAXMEMORY: &str = "maxmemory";
const TIERING_SIZE: &str = "tiering-size";
const WITH_CEILING: [&str; 2] = [MAXMEMORY, TIERING_SIZE];
/// The name of the setting that the cluster map keeps outside of the catalog.
pub const REPLICAS: &str = "replicas";
/// The name of the option whose value the catalog has for each member.
pub const ZONE: &str = "availability-zone";
/// The name of the entry with the Unix time of the latest backup. Like [those of a node](is_of_node), it is no option,
/// and is not copied to another cluster.
pub const LAST_BACKUP: &str = "backup@last";

/// What follows the `@` in the entry that counts repetitions. No node has this name.
const REPEATS: &str = "repeats";

/// Whether the first value of a setting protects data that the second one would lose or expose.
type IsSafer = fn(&str, &str) -> bool;

/// The settings whose stored value yields to a safer one with which a node is started.
#[rustfmt::skip]
const GUARDED: [(&str, IsSafer); 8] = [
    (POLICY, |own, stored| evictable(own) < evictable(stored)),
    // Any other own value is a ceiling, below which the stored value is meant to hold.
    (MAXMEMORY, |own, stored| own == "0" && stored != "0"),
    ("keep-history", |own, stored| own.parse::<u64>().ok() > stored.parse().ok()),
    ("unknown-outcome", |own, stored| stored == "disconnect" && own != stored),
    ("acl-pubsub-default", |own, stored| own == "resetchannels" && stored != own),
    ("auth-max-failures", |own, stored| limit(own) < limit(stored)),
    ("sentinel-auth", |own, stored| own == "yes" && stored != own),
    ("tls-cluster", |own, stored| matches!((own, stored), ("yes", "auto" | "no") | ("auto", "no"))),
];

/// The keys that a policy may evict, from the fewest to the most.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Evictable {
    None,
    Expiring,
    All,
}

fn evictable(policy: &str) -> Evictable {
    match policy.split_once('-') {
        None => Evictable::None,
        Some(("volatile", _)) => Evictable::Expiring,
        Some(_) => Evictable::All,
    }
}

/// Values by the names of their settings.
type Settings = BTreeMap<String, String>;

/// Whether an option is a shared setting.
pub fn is_shared(name: &str) -> bool {
    table::find(name).is_some_and(|(_, setting)| setting.mutability == Mutability::Shared)
}

/// Sets a value, or removes it if it is [`DEFAULT`].
pub fn set(settings: &mut Settings, name: &str, value: &str) {
    match value {
        DEFAULT => settings.remove(name),
        _ => settings.insert(name.to_owned(), value.to_owned()),
    };
}

/// Makes one change of `CONFIG SET` so that [`newly_set`] finds it, also if it repeats the stored value.
pub fn store(settings: &mut Settings, name: &str, value: &str) {
    let is_guarded = GUARDED.iter().any(|(guarded, _)| *guarded == name);
    let is_repeated = settings.get(name).is_some_and(|stored| stored == value);
    let count = settings.remove(&repeats(name));
    if name == POLICY {
        // A member that is down cannot withdraw its policy.
        settings.retain(|entry, _| publisher(entry).is_none());
    }
    if is_guarded && is_repeated {
        let count: u64 = count.and_then(|it| it.parse().ok()).unwrap_or(0);
        settings.insert(repeats(name), count.wrapping_add(1).to_string());
    }
    set(settings, name, value);
}

/// The node that has published its policy in this entry; `None` for other entries.
fn publisher(entry: &str) -> Option<&str> {
    let node = entry.strip_prefix(POLICY)?.strip_prefix('@')?;
    (node != REPEATS).then_some(node)
}

/// Replaces the stored policy by the safest one that a member has published.
pub fn obey_published_policies(settings: &mut Settings, is_member: impl Fn(&str) -> bool) {
    let published = settings
        .iter()
        .filter(|(entry, _)| publisher(entry).is_some_and(&is_member));
    let policies = published.map(|(_, policy)| policy);
    let safest = policies.min_by_key(|policy| evictable(policy)).cloned();
    if let (Some(safest), Some(stored)) = (safest, settings.get_mut(POLICY))
        && is_safer(POLICY, &safest, stored)
    {
        *stored = safest;
    }
}

/// The name of the entry that counts how often `CONFIG SET` has repeated the value of a setting.
fn repeats(setting: &str) -> String {
    of_node(setting, REPEATS)
}

/// Of the settings that may have a [safer](is_safer) value, those that `CONFIG SET` has named between two catalogs.
pub fn newly_set(before: &Settings, after: &Settings) -> Vec<&'static str> {
    let differs = |entry: &str| before.get(entry) != after.get(entry);
    let names = GUARDED.iter().map(|(name, _)| *name);
    names
        .filter(|name| differs(name) || differs(&repeats(name)))
        .collect()
}

/// Whether a value of a setting protects data that another one would lose or expose.
pub fn is_safer(name: &str, value: &str, other: &str) -> bool {
    let guarded = GUARDED.iter().find(|(guarded, _)| *guarded == name);
    guarded.is_some_and(|(_, is_safer)| is_safer(value, other))
}

/// Of the settings that may have a [safer](is_safer) value, those that a node was given.
pub fn guarded_options(own: &Values) -> Vec<&'static str> {
    let names = GUARDED.iter().map(|(name, _)| *name);
    names.filter(|name| own.is_given(name)).collect()
}

/// Whether a node was given a [safer](is_safer) value of a setting than the stored one.
pub fn has_safer_option(settings: &Settings, own: &Values, name: &str) -> bool {
    let Some(stored) = settings.get(name) else {
        return false;
    };
    // Without eviction a limit loses no key, and tiering needs one.
    let policy = settings.get(POLICY).map_or(own.get(POLICY), String::as_str);
    let has_own_noeviction = own.is_given(POLICY) && evictable(own.get(POLICY)) == Evictable::None;
    let is_harmless =
        name == MAXMEMORY && (has_own_noeviction || evictable(policy) == Evictable::None);
    own.is_given(name) && is_safer(name, own.get(name), stored) && !is_harmless
}

/// Whether an entry describes one node, and has no meaning for another one.
pub fn is_of_node(name: &str) -> bool {
    name.contains('@')
}

/// The name of the entry with a setting of one node.
pub fn of_node(setting: &str, node: &str) -> String {
    format!("{setting}@{node}")
}

/// A limit in bytes as a number that can be compared: 0 stands for none.
pub fn limit(bytes: &str) -> u64 {
    let bytes = bytes.parse().ok().filter(|&bytes| bytes > 0);
    bytes.unwrap_or(u64::MAX)
}

/// Whether the value of a setting is above a ceiling, of which 0 is none. A `tiering-size` of 0 is below any.
fn exceeds(name: &str, value: &str, ceiling: &str) -> bool {
    limit(value) > limit(ceiling) && (name == MAXMEMORY || value != "0")
}

/// Adds the ceilings of `node` to the changes that it has received, for the settings that have one. `own`: its own
/// values.
pub fn add_ceiling(changes: &mut Settings, own: &Values, node: &str) {
    for name in WITH_CEILING {
        if let (Some(new), own) = (changes.get(name), own.get(name)) {
            let ceiling = match new != DEFAULT && exceeds(name, new, own) {
                true => format!("{own} {new}"),
                false => DEFAULT.to_owned(),
            };
            changes.insert(of_node(name, node), ceiling);
        }
    }
}

/// The values in effect on `node`, which has the values `own`. It keeps those that `ignore-settings` names.
pub fn in_effect(settings: &Settings, own: &Values, node: &str) -> Values {
    let ceiling = |name: &str| {
        let raised = settings.get(&of_node(name, node));
        let raised = raised.and_then(|entry| entry.split_once(' '));
        let raised = raised.filter(|(from, _)| *from == own.get(name));
        raised.map_or(own.get(name), |(_, to)| to)
    };
    let mut values = own.clone();
    let ignored = ignored_settings(own).unwrap_or_default();
    let applies = |name: &str| !is_of_node(name) && !ignored.contains(&name);
    for (name, value) in settings.iter().filter(|(name, _)| applies(name)) {
        let value = match WITH_CEILING.contains(&&**name) && exceeds(name, value, ceiling(name)) {
            true => ceiling(name),
            false => value,
        };
        // A later version may have other settings and values.
        if !is_shared(name) || values.set(name, value, Origin::Command).is_err() {
            log::warn!("the shared setting {name} '{value}' has no effect in this version");
        }
    }
    // The node that has accepted the setting may have another `maxmemory`.
    if let Some(reason) = tiering_error(&values) {
        log::warn!("{TIERING_SIZE} has no effect on this node: it {reason}");
        let set = values.set(TIERING_SIZE, "0", Origin::Command);
        set.expect("it is the default");
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started_with(bytes: &str) -> Values {
        let mut own = Values::default();
        own.set(MAXMEMORY, bytes, Origin::Flag).unwrap();
        own
    }

    /// CONFIG SET maxmemory on a node that was started with `own`.
    fn config_set(settings: &mut Settings, node: &str, own: &str, bytes: &str) {
        let mut changes = Settings::from([(MAXMEMORY.to_owned(), bytes.to_owned())]);
        add_ceiling(&mut changes, &started_with(own), node);
        for (name, value) in &changes {
            set(settings, name, value);
        }
    }

    #[test]
    fn own_maxmemory_is_a_ceiling_unless_it_is_raised_on_that_node() {
        let limits = |settings: &Settings| {
            [("a", "100"), ("b", "100"), ("c", "0")].map(|(node, own)| {
                let values = in_effect(settings, &started_with(own), node);
                values.get(MAXMEMORY).to_owned()
            })
        };
        let mut settings = Settings::new();
        for (node, own, bytes, expected) in [
            ("a", "100", "50", ["50", "50", "50"]),
            ("c", "0", "80", ["80", "80", "80"]),
            ("a", "100", "200", ["200", "100", "200"]),
            ("c", "0", "300", ["200", "100", "300"]),
            ("b", "100", "0", ["200", "0", "0"]),
            ("c", "0", DEFAULT, ["100", "100", "0"]),
        ] {
            config_set(&mut settings, node, own, bytes);
            assert_eq!(limits(&settings), expected, "{bytes} on {node}");
        }
    }

    #[test]
    fn a_raised_ceiling_ends_when_the_node_is_started_with_another_value() {
        let mut settings = Settings::new();
        config_set(&mut settings, "a", "100", "200");
        let values = in_effect(&settings, &started_with("60"), "a");
        assert_eq!(values.get(MAXMEMORY), "60");
    }

    #[test]
    fn tiering_size_has_a_ceiling_can_be_switched_off_and_needs_maxmemory() {
        let size = |maxmemory: &str, own_size: &str, shared: &str| {
            let mut own = started_with(maxmemory);
            own.set(TIERING_SIZE, own_size, Origin::Flag).unwrap();
            let settings = Settings::from([(TIERING_SIZE.to_owned(), shared.to_owned())]);
            in_effect(&settings, &own, "a").get(TIERING_SIZE).to_owned()
        };
        assert_eq!(size("100", "0", "900"), "900");
        assert_eq!(size("100", "500", "900"), "500");
        assert_eq!(size("100", "500", "0"), "0");
        assert_eq!(size("0", "0", "900"), "0");
    }

    #[test]
    fn unknown_and_invalid_entries_leave_the_own_values() {
        let entries = [
            ("later", "1"),
            ("timeout", "never"),
            ("slowlog-max-len", "1"),
        ];
        let settings = entries.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let values = in_effect(&settings.into(), &Values::default(), "a");
        assert_eq!(values.get("timeout"), "0");
        assert_eq!(values.get("slowlog-max-len"), "128");
    }
}
