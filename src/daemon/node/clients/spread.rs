//! The shards of a client's pending units, by which later ones are deferred.

use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::route::Owners;
use crate::command::route::Reach;
use crate::command::spec::CommandSpec;
use crate::reactor::timer::Nanos;

/// A unit follows the earlier writes of its connection that have a lower rank, in all shards. Units of one rank do not
/// wait for each other, so that a pipeline of them shares its commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rank {
    /// Any other command.
    Plain,
    /// A script or a transaction: it may store data, and wake a client.
    Compound,
    /// A command that adds to a list, a sorted set or a stream.
    Push,
}

impl Rank {
    /// That of a unit with this command.
    pub fn of(spec: &CommandSpec) -> Rank {
        if spec.is_script() || spec.id == CommandId::Exec {
            Rank::Compound
        } else if spec.is_push() {
            Rank::Push
        } else {
            Rank::Plain
        }
    }
}

/// How far a pipeline has alternated between reads across shards and writes. Each change drains it, unless `main` gets
/// them all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mixing {
    /// It has not.
    #[default]
    No,
    /// A write has waited for such reads.
    Interrupted,
    /// The next such read waits for that write.
    Resumed,
}

/// The shards of some units.
#[derive(Debug, Default)]
pub struct Spread {
    /// Of all.
    all: Reach,
    /// Of the writes, by rank.
    writes: [Reach; 3],
    /// Whether one of the units keeps its order in all shards, as a script that may use undeclared keys does.
    pub is_strict: bool,
    /// Whether one of the units has keys of several shards. All are then in `main`, which executes them in order.
    pub has_crossing: bool,
    /// Number of the units of other shards that `main` has got since the last such unit.
    pub detours: u8,
    /// Whether they are [atomic reads](crate::node::clients::reads), and reads that have joined those.
    pub has_atomic_reads: bool,
    /// The number of steps of moves at which they were routed.
    pub steps: u64,
    /// When some were last recalled, after a later step. The deferred ones then get their shard when they leave.
    pub recalled_at: Option<Nanos>,
    /// Whether a write in `main` follows all earlier writes, as it did while that was the only shard.
    is_main_last: bool,
}

impl Spread {
    /// No units, which are routed by these owners.
    #[inline]
    pub fn new(owners: &Owners) -> Spread {
        Spread {
            steps: owners.steps(),
            is_main_last: owners.first_shards() == 1,
            ..Spread::default()
        }
    }

    /// Adds a unit, with its rank if it may write.
    #[inline]
    pub fn add(&mut self, reach: Reach, write: Option<Rank>) {
        self.all = self.all.and(reach);
        if let Some(writes) = write.map(|rank| &mut self.writes[rank as usize]) {
            *writes = writes.and(reach);
        }
    }

    /// Whether there are units, and all were sent to `main`.
    #[inline]
    pub fn is_in_main(&self) -> bool {
        self.all == Reach::One(MAIN)
    }

    /// Whether two of them in different shards may use the same key, so that their order matters.
    #[inline]
    pub fn may_collide(&self) -> bool {
        self.is_strict && self.all == Reach::Several && self.writes != [Reach::None; 3]
    }

    /// Whether a later unit has to wait for them.
    #[inline]
    pub fn defers(&self, shard: u16, rank: Rank, may_write: bool) -> bool {
        let is_last = self.is_main_last && shard == MAIN && may_write;
        self.writes[..if is_last {
            self.writes.len()
        } else {
            rank as usize
        }]
            .iter()
            .any(|it| !it.is_within(shard))
    }
}
