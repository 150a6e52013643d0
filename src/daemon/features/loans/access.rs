//! Whether a command may use its keys: they are in its shard and not lent, or its unit has borrowed them.

use super::state::Obstacle;
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::command::spec::CommandSpec;
use crate::node::{Engine, Node};
use crate::wire::request::Args;

/// Checks a command of a script that runs in `shard`.
///
/// # Errors
/// The script has to be undone. It runs again unless there are no loans, and so no obstacle that could end.
#[inline]
pub(crate) fn check(
    node: &mut Node,
    shard: u16,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Result<(), Option<Obstacle>> {
    if shard == MAIN {
        node.moves.count_listing(spec, args, " in a script");
    }
    if let Some(sample) = node.moves.open_sample() {
        let keys = spec.keys.positions(args).map(|at| args.at(at));
        sample.add(node.engine.keyspace.shard(MAIN).store(), keys);
    }
    if let Some(borrowed) = node.engine.keyspace.borrowed() {
        let claim = Claim::of_command(spec, args);
        borrowed.require(claim.extent);
        // FLUSHALL and the like would begin another entry.
        return match claim.is_whole() && node.loans.keeps_entry {
            true => Err(Some(Obstacle::Foreign(claim))),
            false => Ok(()),
        };
    }
    if !node.engine.owners().of_command(spec, args).is_within(shard) {
        Err(node
            .has_loans()
            .then(|| Obstacle::Foreign(Claim::of_command(spec, args))))
    } else if is_locked(&node.engine, shard, spec, args) {
        Err(Some(Obstacle::Locked(Claim::of_access(spec, args))))
    } else {
        Ok(())
    }
}

/// Whether a shard has lent a key that a command needs.
#[inline]
pub(crate) fn is_locked(engine: &Engine, shard: u16, spec: &CommandSpec, args: Args<'_>) -> bool {
    let ledger = engine.keyspace.ledger(shard);
    ledger.has_locks() && {
        let claim = Claim::of_access(spec, args);
        !claim.is_empty() && ledger.holders(&claim).next().is_some()
    }
}
