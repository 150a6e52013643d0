//! An operator who spreads, gathers and reshards at random, and the checks of moves.

pub mod bundles;

use std::time::Duration;

use fastrand::Rng;

use super::world::{Client, World};

/// Time in which the accepted moves end without faults.
const MOVES: Duration = Duration::from_secs(240);

/// The client that requests moves, also while one runs.
#[derive(Default)]
pub struct Operator {
    pending: Option<Client>,
    due_at: u64,
    /// The steps at the last check of their sizes.
    steps: u64,
    /// Whether it often spreads the tags of documents, and not their prefixes.
    has_search: bool,
}

impl Operator {
    pub fn new(has_search: bool) -> Operator {
        Operator {
            has_search,
            ..Operator::default()
        }
    }

    pub fn run(&mut self, world: &mut World) {
        let steps = world.layout().map_or(0, |it| it.boundary.steps);
        if std::mem::replace(&mut self.steps, steps) != steps {
            bundles::check_steps(world);
        }
        if let Some(reply) = self.pending.and_then(|it| world.line(it)) {
            assert!(
                !reply.starts_with("-ERR") || reply.contains("stopping"),
                "a move is rejected: {reply}"
            );
        }
        let members = world.members();
        if world.net.now() < self.due_at || members.is_empty() {
            return;
        }
        let mut rng = Rng::with_seed(world.net.random());
        self.due_at = world.net.now() + rng.u64(200..3_000) * 1_000_000;
        let goal = world.layout().map(marline::command::layout::Layout::goal);
        let is_spread = goal
            .as_ref()
            .map_or(world.plan().shards > 1, |it| it.range_of(b"").1);
        let has_one_shard = goal.map_or(world.plan().shards, |it| it.slots.shards) == 1;
        let prefix = rng
            .choice(["a", "b", "bank", "c", "k", "l", "o", "permanent1", "q", "s"])
            .unwrap();
        let words = match rng.u8(..12) {
            _ if world.layout().is_some_and(|it| it.moves.len() > 1) => return,
            // Seldom the default of 16: idle shards take CPU time too.
            0..11 if has_one_shard => format!("RESHARD {}", rng.u8(2..=4)),
            0..3 => format!("RESHARD {}", rng.u8(1..=5)),
            3 => format!("SPREAD {prefix} FORCE"),
            4 => format!("GATHER {prefix}"),
            5..9 if self.has_search && !is_spread => "SPREAD k FORCE".to_owned(),
            _ if is_spread => "GATHER \"\"".to_owned(),
            _ => "SPREAD \"\" FORCE".to_owned(),
        };
        let client = world.connect(members[rng.usize(..members.len())]);
        world.log(&words);
        world.send(client, &format!("CLUSTER {words}"));
        self.pending
            .replace(client)
            .into_iter()
            .for_each(|it| world.close(it));
    }

    pub fn leave(self, world: &mut World) {
        self.pending.into_iter().for_each(|it| world.close(it));
    }
}

/// Runs until no move is pending.
pub fn finish(world: &mut World) {
    let has_ended = world.run_within(MOVES, |it| {
        it.has_leaders() && it.layout().is_none_or(|it| it.moves.is_empty())
    });
    assert!(has_ended, "a move does not end: {:?}", world.layout());
}

/// Checks that a replica has only the keys that its own layout gives it.
pub fn check_owners(world: &World, node: usize, shard: u16) {
    let Some(engine) = world.node(node).map(|it| &it.engine) else {
        return;
    };
    let store = engine.keyspace.shard(shard).store();
    if let Some(layout) = store.ledger().latest().layout() {
        store.for_each(engine.at_ms(), &mut |_, key, _| {
            assert_eq!(
                layout.owner(key),
                shard,
                "node {node} has {} in another shard than its owner",
                key.escape_ascii()
            );
        });
    }
}
