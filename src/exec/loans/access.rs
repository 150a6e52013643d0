//! Whether a command may use its keys: they are in its shard and not lent, or its unit has borrowed them.

use crate::command::loan::Claim;
use crate::command::spec::CommandSpec;
use crate::engine::borrowed::Borrowed;
use crate::node::Node;
use crate::node::loans::Obstacle;
use crate::wire::request::Args;

/// Checks a command of a script that runs in `shard`. Returns false if the script has to be undone.
#[inline]
pub(in crate::exec) fn check(
    node: &mut Node,
    shard: u16,
    spec: &CommandSpec,
    args: Args<'_>,
) -> bool {
    if let Some(written) = &mut node.moves.writes.open {
        written.add(spec.keys.positions(args).map(|at| args.at(at)));
    }
    if let Some(borrowed) = node.engine.keyspace.borrowed() {
        borrowed.require(Claim::of_command(spec, args).extent);
        return true;
    }
    node.loans.obstacle = if !node.owners().of_command(spec, args).is_within(shard) {
        node.has_loans()
            .then(|| Obstacle::Foreign(Claim::of_command(spec, args)))
    } else if is_locked(node, shard, spec, args) {
        Some(Obstacle::Locked(Claim::of_access(spec, args)))
    } else {
        return true;
    };
    false
}

/// Whether a shard has lent a key that a command needs.
#[inline]
pub(in crate::exec) fn is_locked(
    node: &Node,
    shard: u16,
    spec: &CommandSpec,
    args: Args<'_>,
) -> bool {
    let ledger = node.engine.keyspace.ledger(shard);
    ledger.has_locks() && {
        let claim = Claim::of_access(spec, args);
        !claim.is_empty() && ledger.holders(&claim).next().is_some()
    }
}

/// Whether the present unit has lacked a key. It is undone, and runs again when it has that.
#[inline]
pub(in crate::exec) fn is_trial(node: &Node) -> bool {
    node.loans.obstacle.is_some()
        || node
            .engine
            .keyspace
            .borrowed()
            .is_some_and(Borrowed::has_missed)
}
