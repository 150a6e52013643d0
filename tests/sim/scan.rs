//! A SCAN that runs while leaders change: keys that exist during the whole iteration must be returned exactly once.

use std::collections::BTreeMap;
use std::time::Duration;

use super::world::World;

/// Number of permanent keys.
const KEYS: usize = 40;
const PREFIX: &str = "permanent";

/// An iteration, which different clients continue on different nodes.
pub struct Scan {
    cursor: String,
    /// How often each permanent key was returned.
    seen: BTreeMap<String, usize>,
    is_pending: bool,
}

impl Default for Scan {
    fn default() -> Scan {
        Scan {
            cursor: "0".to_owned(),
            seen: BTreeMap::new(),
            is_pending: false,
        }
    }
}

/// Writes the permanent keys, and restarts nodes that stop at a failpoint meanwhile.
pub fn write_keys(world: &mut World) {
    let mut commands: BTreeMap<u16, String> = BTreeMap::new();
    // With moves, some have a tag of their own, and many have the same.
    let tag = |key: usize| match key % 4 {
        _ if !world.plan().has_moves => String::new(),
        0 => String::new(),
        1 => format!("{{p{}}}", key / 8),
        _ => "{permanent}".to_owned(),
    };
    for key in (0..KEYS).map(|key| format!("{PREFIX}{key}{}", tag(key))) {
        let text = commands
            .entry(world.shard_of(&key))
            .or_insert("MSET".to_owned());
        text.push_str(&format!(" {key} 1"));
    }
    for text in commands.into_values() {
        let write = |world: &mut World| {
            let node = world.members().first().copied();
            node.is_some_and(|node| world.request(node, &text) == "OK")
        };
        while !write(world) {
            for node in world.nodes() {
                if world.was_started(node) && !world.is_up(node) {
                    world.start(node);
                }
            }
            world.run_for(Duration::from_millis(50));
        }
    }
}

impl Scan {
    /// The next call, unless one is pending.
    pub fn next_command(&mut self) -> Option<String> {
        let is_pending = std::mem::replace(&mut self.is_pending, true);
        (!is_pending).then(|| format!("SCAN {} COUNT 4", self.cursor))
    }

    /// The client of the pending call has disconnected: the call is repeated.
    pub fn on_no_reply(&mut self) {
        self.is_pending = false;
    }

    /// Completes the iteration on one node.
    pub fn finish(&mut self, world: &mut World, node: usize) {
        self.is_pending = false;
        while let Some(text) = self.next_command() {
            let reply = world.request(node, &text);
            assert!(reply.starts_with('*'), "{text}: {reply}");
            if self.on_reply(&reply) {
                return;
            }
        }
    }

    /// Processes a reply; after an error the call is repeated. Returns true if the iteration is complete.
    pub fn on_reply(&mut self, reply: &str) -> bool {
        self.is_pending = false;
        // "*2 cursor *count key key ..."
        let mut words = reply.split(' ').skip(1);
        let Some(cursor) = words.next().filter(|_| reply.starts_with('*')) else {
            return false;
        };
        for key in words.filter(|key| key.starts_with(PREFIX)) {
            *self.seen.entry(key.to_owned()).or_default() += 1;
        }
        cursor.clone_into(&mut self.cursor);
        let is_complete = cursor == "0";
        if is_complete {
            let seen = std::mem::take(&mut self.seen);
            let repeated: Vec<_> = seen.iter().filter(|(_, count)| **count > 1).collect();
            assert!(
                seen.len() == KEYS && repeated.is_empty(),
                "SCAN returned {} of {KEYS} permanent keys, and more than once: {repeated:?}",
                seen.len()
            );
        }
        is_complete
    }
}
