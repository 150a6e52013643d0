//! Units across shards on the node of their client.

use super::outbound::{self, Way};
use crate::command::ranges::MAIN;
use crate::exec::unit::Unit;
use crate::loan::message::Crossing;
use crate::node::context::{Context, Flow};

/// Sends a client's unit whose keys are in several shards to `main`. It follows all earlier units of the connection,
/// and precedes all later ones: its keys are locked from before its reply until they have its changes.
pub(super) fn send(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
    if ctx.has_earlier_replies() {
        return Flow::Drain;
    }
    let (owners, client, mut crossing) =
        (ctx.node.owners().clone(), ctx.client(), Crossing::default());
    if unit.watched().is_some() {
        (crossing.watched.client, crossing.watched.keys) = (client.id, client.watched.keys.clone());
        client.pending.watching = owners.shards_of(&client.watched.keys).into_iter().collect();
    }
    client.last_write = Some(MAIN);
    match outbound::send_with(ctx, unit, MAIN, Way::Across(&crossing)) {
        Flow::Pending => Flow::Barrier,
        flow => flow,
    }
}
