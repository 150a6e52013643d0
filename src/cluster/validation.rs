//! An atomic read of keys in several shards that takes no lock, and writes nothing.
//!
//! ```text
//!   WATCH in each shard ─▶ all have answered ─▶ EXEC of its part in each ─┬─▶ no watch is broken: the reply
//!        ▲                                                                │
//!        └───────────── once more; after that, `main` borrows the keys ◀──┘
//! ```
//!
//! No key has changed between its two requests, and both wait for its locks. So the values are those of the moment
//! between the rounds.

use std::collections::BTreeSet;

use crate::command::layout::MOVES_VERSION;
use crate::command::ranges::MAIN;
use crate::loan::message::Crossing;
use crate::node::peers::frames;
use crate::node::peers::gathering::{Combined, Gathering, Validation};
use crate::node::peers::messages::{self, Message};
use crate::wire::request::OwnedArgs;

/// The highest bit of the ids under which such reads watch their keys. No client has it.
pub const OF_READ: u64 = 1 << 63;
/// Rounds after which the read borrows: two attempts.
const ROUNDS_MAX: u32 = 4;

impl Validation {
    /// A read before its first round.
    pub fn new(whole: OwnedArgs, parts: Vec<(u16, OwnedArgs)>, random: u64) -> Validation {
        Validation {
            whole,
            parts,
            random,
            rounds: 0,
            borrows: false,
            is_broken: true,
        }
    }

    /// The requests of the next round; `None` if the last one has the reply.
    pub fn next_round(&mut self) -> Option<Vec<(u16, OwnedArgs)>> {
        let begins = self.rounds.is_multiple_of(2);
        if self.borrows || begins && !std::mem::take(&mut self.is_broken) {
            return None;
        }
        self.rounds += 1;
        self.borrows = self.rounds > ROUNDS_MAX;
        if self.borrows {
            return Some(vec![(
                MAIN,
                messages::arguments(&messages::with_crossing(
                    &Crossing::default(),
                    self.whole.args(),
                ))?,
            )]);
        }
        let request = |(shard, part): &(u16, OwnedArgs)| {
            let (client, keys) = (self.watcher(*shard), part.args().skip(1));
            let command = frames::command(&[&Message::Command(part.args()).encode(MOVES_VERSION)]);
            let watched = keys.iter().collect::<BTreeSet<_>>().len() as u32;
            let message = match begins {
                true => Message::Watch(client, keys),
                false => Message::Transaction {
                    client: Some(client),
                    watched,
                    token: None,
                    parts: command.args(),
                },
            };
            Some((*shard, messages::arguments(&message.encode(MOVES_VERSION))?))
        };
        self.parts.iter().map(request).collect()
    }

    /// Each shard with the id of the watches there, to end them after an error.
    pub fn watchers(&self) -> impl Iterator<Item = (u16, u64)> {
        self.parts.iter().map(|it| (it.0, self.watcher(it.0)))
    }

    /// EXEC ends all watches of its id on a node, and a late WATCH must not count for the next attempt.
    fn watcher(&self, shard: u16) -> u64 {
        (self.random ^ u64::from(shard) ^ (u64::from(self.rounds.div_ceil(2)) << 16)) | OF_READ
    }
}

impl Gathering {
    /// The requests of the next round of an atomic read, if it needs one.
    pub fn next_round(&mut self) -> Option<Vec<(u16, OwnedArgs)>> {
        let validation = self.validation.as_mut().filter(|_| self.error.is_none())?;
        let requests = validation.next_round()?;
        match &mut self.combined {
            Combined::Sum(sum) => *sum = 0,
            Combined::Values { part_of_key, .. } if validation.borrows => part_of_key.fill(0),
            _ => {}
        }
        Some(requests)
    }
}
