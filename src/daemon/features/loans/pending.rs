//! What the pending units of a connection have in common, by which its next unit is ordered.

use crate::node::clients::spread::Spread;
use crate::node::context::Context;

/// The shards of the current client's pending units.
pub(crate) fn spread<'c>(ctx: &'c mut Context<'_, '_, '_>) -> &'c mut Spread {
    let (none, pending) = (
        Spread::new(ctx.node.engine.owners()),
        &mut ctx.client().pending,
    );
    if pending.count == 0 {
        pending.spread = none;
    }
    &mut pending.spread
}
