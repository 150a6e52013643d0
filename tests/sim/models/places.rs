//! Scripts move elements from type to type, in a circle.
//!
//! ```text
//!   list ─▶ set ─▶ hash ─▶ sorted set ─▶ list
//! ```
//!
//! Every transaction that reads all four keys finds each element once, whatever became of the commands without a reply.

use fastrand::Rng;

use super::{Model, Outcome, Span, World, numbers};

const KEYS: &str = "{places}list {places}set {places}hash {places}scores {places}exists";
const ELEMENTS: u64 = 8;
/// The first script creates the elements. The first write of a later one removes an element, which `maxmemory` and a
/// full disk allow: the script must then be able to add it, too.
const CREATE: &str = "if redis.call('EXISTS', KEYS[5]) == 0 then redis.call('SET', KEYS[5], 1) \
                      redis.call('RPUSH', KEYS[1], 1, 2, 3, 4, 5, 6, 7, 8) end";
const MOVES: [&str; 4] = [
    "local e = redis.call('LPOP', KEYS[1]) if e then redis.call('SADD', KEYS[2], e) end",
    "local e = redis.call('SPOP', KEYS[2]) if e then redis.call('HSET', KEYS[3], e, 1) end",
    "local e = redis.call('HKEYS', KEYS[3])[1] \
     if e then redis.call('HDEL', KEYS[3], e) redis.call('ZADD', KEYS[4], 1, e) end",
    "local e = redis.call('ZPOPMAX', KEYS[4])[1] if e then redis.call('RPUSH', KEYS[1], e) end",
];
const READ: &str = "MULTI\nLRANGE {places}list 0 -1\nSMEMBERS {places}set\nHKEYS {places}hash\n\
                    ZRANGE {places}scores 0 -1\nEXEC";

/// The scripts have no replies, and the elements are constant: there is no state.
pub struct Places;

impl Model for Places {
    fn next_command(&mut self, client: usize, rng: &mut Rng) -> String {
        match client {
            0 => READ.to_owned(),
            _ => format!("EVAL \"{CREATE} {}\" 5 {KEYS}", MOVES[rng.usize(..4)]),
        }
    }

    fn on_outcome(&mut self, client: usize, outcome: Outcome, _: Span) {
        if let (0, Outcome::Done(reply)) = (client, outcome) {
            let mut found = numbers(&reply);
            found.sort_unstable();
            assert!(
                found.is_empty() || found.iter().copied().eq(1..=ELEMENTS),
                "elements are missing or duplicated: {reply}"
            );
        }
    }

    fn check(&mut self, world: &mut World) {
        let node = world.members()[0];
        let mut reply = String::new();
        for line in READ.lines() {
            reply = world.request(node, line);
        }
        let span = Span {
            called_at: 0,
            returned_at: 0,
        };
        self.on_outcome(0, Outcome::Done(reply), span);
    }
}
