//! Units across shards on the node of their client.
//!
//! Such a unit follows all earlier units of its connection, and precedes all later ones. `main` executes the units of a
//! connection in their order, so those that it gets need not wait for each other's replies, and
//! [share a loan](crate::loan::shared). Most units of other shards that follow them take the same way. A unit that
//! goes to its own shard waits for the replies: by then, the changed keys are locked until they have their changes.

use super::outbound::{self, Way};
use super::{contention, pending};
use crate::command::id::CommandId;
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::command::route::Reach;
use crate::command::spec::flag;
use crate::exec::admit::{self, Space};
use crate::exec::unit::Unit;
use crate::loan::message::Crossing;
use crate::loan::shared::{KEY_BYTES_MAX, SHARING_VERSION};
use crate::node::context::{Context, Flow};
use crate::node::loans::Lack;
use crate::slot;

/// The most units of other shards that `main` gets in a row after one across shards. Then the connection drains, so
/// that its commands go to their own shards again.
const DETOURS_MAX: u8 = 32;

/// Sends a client's unit whose keys are in several shards to `main`.
pub(super) fn send(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
    send_to_main(ctx, unit, 0)
}

/// Lets a unit within one shard follow the pending units across shards: through `main`, or after their replies.
/// `is_open`: whether it may use keys that it does not declare.
pub(super) fn follow(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, is_open: bool) -> Flow {
    // A repeated request is checked for later replies only in the shard of its keys.
    let has_id = ctx.request.id.is_some();
    // A loan needs space in two logs, and memory on the leader of `main`.
    let has_shortage = (ctx.node.peers.as_ref()).is_some_and(|it| it.conditions.has_shortage())
        || admit::write_error(ctx.node, MAIN, Space::Memory, Lack::default()).is_some();
    let (count, keys) = (
        pending::spread(ctx).detours + 1,
        unit.claim(Claim::of_command).keys,
    );
    let is_suitable = match keys.first() {
        None => false,
        Some(key) if keys.len() == 1 => !is_open && is_cheap(ctx, unit, key),
        // Such keys are in one shard only by chance.
        Some(first) => (keys.iter()).any(|key| slot::hash_tag(key) != slot::hash_tag(first)),
    };
    match is_suitable
        && !has_id
        && !has_shortage
        && count <= DETOURS_MAX
        && ctx.node.common_version() >= SHARING_VERSION
    {
        true => send_to_main(ctx, unit, count),
        false => Flow::Drain,
    }
}

/// Whether a loan of its one key changes nothing for a unit, and delays no other clients.
fn is_cheap(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, key: &[u8]) -> bool {
    use CommandId::{Bitfield, Restore, Setbit, Setrange};
    // OBJECT, MEMORY USAGE and RESTORE concern more than an image. The others may create a long one from a few bytes.
    let is_plain = !unit.spec.is_subcommand()
        && !matches!(unit.spec.id, Restore | Bitfield | Setbit | Setrange);
    is_plain
        && ctx.request.bytes <= KEY_BYTES_MAX
        && !ctx.client().modes.no_touch
        && !contention::is_contended(ctx.node, key)
}

fn send_to_main(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, detours: u8) -> Flow {
    // A repeated unit may have its reply in any shard.
    let is_alone = unit.watched().is_some()
        || unit.spec.is(flag::BLOCKING)
        || ctx.request.is_repeated
        || ctx.request.ticket.is_some();
    if ctx.has_earlier_replies()
        && (is_alone
            || !pending::spread(ctx).is_in_main()
            || !outbound::may_leave(ctx, [MAIN].into_iter(), outbound::is_write(unit)))
    {
        return Flow::Drain;
    }
    let spread = pending::spread(ctx);
    spread.add(Reach::One(MAIN), Some(pending::rank(unit)));
    (spread.has_crossing, spread.detours) = (true, detours);
    let (owners, client, mut crossing) =
        (ctx.node.owners().clone(), ctx.client(), Crossing::default());
    if unit.watched().is_some() {
        (crossing.watched.client, crossing.watched.keys) = (client.id, client.watched.keys.clone());
        client.pending.watching = owners.shards_of(&client.watched.keys).into_iter().collect();
    }
    client.last_write = Some(MAIN);
    match outbound::send_with(ctx, unit, MAIN, Way::Across(&crossing)) {
        Flow::Pending if is_alone => Flow::Barrier,
        Flow::Pending => {
            // It sees uncommitted writes, and no later read may overtake it.
            ctx.client().pending.has_writes = true;
            Flow::Pending
        }
        flow => flow,
    }
}
