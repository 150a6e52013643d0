//! A busy queue with a tag, which is too large for one step of a move if the seed has small limits.
//!
//! One script adds a numbered job to a list, a sorted set, a string and a key of its own, and drops the oldest one.
//! First it checks that all of these have exactly the last jobs. So it finds a write that a copy has lost or repeated.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::{Model, Outcome, Span, World, numbers};

const SCRIPT: &str = "local n = tonumber(redis.call('GET', KEYS[1]) or 0) local first = math.max(1, n - 23) \
    local function job(i) return string.format('%090d', i) end \
    local list, set = redis.call('LRANGE', KEYS[2], 0, -1), redis.call('ZRANGE', KEYS[3], 0, -1) \
    local ok = #list == n - first + 1 and #set == #list and redis.call('STRLEN', KEYS[4]) == 4 * n \
    for i = first, n do ok = ok and list[i - first + 1] == job(i) and set[i - first + 1] == job(i) \
    and redis.call('GET', KEYS[1] .. i) == tostring(i) end \
    if not ok or redis.call('EXISTS', KEYS[1] .. (first - 1)) == 1 then return {err = 'ERR damaged at ' .. n} end \
    n = redis.call('INCR', KEYS[1]) redis.call('RPUSH', KEYS[2], job(n)) redis.call('LTRIM', KEYS[2], -24, -1) \
    redis.call('ZADD', KEYS[3], n, job(n)) redis.call('ZREMRANGEBYSCORE', KEYS[3], 0, n - 24) \
    redis.call('APPEND', KEYS[4], 'done') redis.call('SET', KEYS[1] .. 'new', n) \
    redis.call('RENAME', KEYS[1] .. 'new', KEYS[1] .. n) redis.call('DEL', KEYS[1] .. (n - 24)) return n";
const KEYS: &str = "{backlog}job {backlog}list {backlog}scores {backlog}text";

/// The numbers of the acknowledged jobs.
#[derive(Default)]
pub struct Backlog(BTreeSet<u64>);

fn command() -> String {
    format!("EVAL \"{SCRIPT}\" 4 {KEYS}")
}

impl Model for Backlog {
    fn next_command(&mut self, _: usize, _: &mut Rng) -> String {
        command()
    }

    fn on_outcome(&mut self, _: usize, outcome: Outcome, _: Span) {
        if let Outcome::Done(reply) = outcome {
            assert!(self.0.insert(numbers(&reply)[0]), "job {reply} was lost");
        }
    }

    fn check(&mut self, world: &mut World) {
        let reply = world.request(world.members()[0], &command());
        assert!(
            numbers(&reply).first() > self.0.last(),
            "jobs were lost: {reply}"
        );
    }
}
