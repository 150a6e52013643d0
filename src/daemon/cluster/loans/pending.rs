//! What the pending units of a connection have in common, by which its next unit is ordered.

use crate::exec::unit::{Unit, Work};
use crate::node::clients::spread::{Rank, Spread};
use crate::node::context::Context;

/// The rank of a unit that may write.
pub(in crate::cluster) fn rank(unit: &Unit<'_>) -> Rank {
    if unit.spec.is_script() || matches!(unit.work, Work::Transaction(_)) {
        Rank::Compound
    } else if unit.spec.is_push() {
        Rank::Push
    } else {
        Rank::Plain
    }
}

/// The shards of the current client's pending units.
pub(in crate::cluster) fn spread<'c>(ctx: &'c mut Context<'_, '_, '_>) -> &'c mut Spread {
    let (none, pending) = (Spread::new(ctx.node.owners()), &mut ctx.client().pending);
    if pending.count == 0 {
        pending.spread = none;
    }
    &mut pending.spread
}
