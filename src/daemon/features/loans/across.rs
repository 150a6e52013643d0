//! Units across shards on the node of their client.
//!
//! Such a unit follows all earlier units of its connection, and precedes all later ones. `main` executes the units of a
//! connection in their order, so those that it gets need not wait for each other's replies, and
//! [share a loan](crate::loan::shared). Most units of other shards that follow them take the same way. A unit that
//! goes to its own shard waits for the replies: by then, the changed keys are locked until they have their changes.

use super::state::Lack;
use super::{contention, pending};
use crate::cluster::forwarding::forward;
use crate::cluster::forwarding::outbound::{self, Way};
use crate::cluster::forwarding::wait::writes;
use crate::command::id::CommandId;
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::command::route::Reach;
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::admit::{self, Space};
use crate::exec::unit::{Unit, Work};
use crate::loan::message::Crossing;
use crate::loan::shared::KEY_BYTES_MAX;
use crate::node::Node;
use crate::node::clients::spread::{Mixing, Rank};
use crate::node::context::{Context, Flow};
use crate::node::waits::Reason;

/// The most units of other shards that `main` gets in a row after one across shards. Then the connection drains, so
/// that its commands go to their own shards again.
const DETOURS_MAX: u8 = 32;

/// Sends a client's unit whose keys are in several shards to `main`.
pub(crate) fn send(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
    send_to_main(ctx, unit, 0)
}

/// Lets a unit within one shard follow the pending units across shards: through `main`, or after their replies.
/// `is_open`: whether it may use keys that it does not declare.
pub(crate) fn follow(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    shard: u16,
    is_open: bool,
) -> Flow {
    // Only the shard of its keys checks whether a repeated request was overtaken, unless `main` repeats it.
    let is_bound = ctx.request.id.is_some() && !is_repeated_in_main(ctx, unit);
    let (count, keys) = (
        pending::spread(ctx).detours + 1,
        unit.claim(Claim::of_command).keys,
    );
    let is_suitable = match keys.first() {
        None => false,
        Some(key) if keys.len() == 1 => !is_open && is_cheap(ctx, unit, key),
        Some(_) => unit.has_several_tags(),
    };
    match is_suitable
        && !is_bound
        && !has_shortage(ctx.node)
        && forward::reaches_leader(ctx.node, shard)
        && count <= DETOURS_MAX
    {
        true => send_to_main(ctx, unit, count),
        false => Flow::Drain,
    }
}

/// Whether a loan may fail for want of space in two logs, or of memory on the leader of `main`.
fn has_shortage(node: &Node) -> bool {
    (node.cluster.peers()).is_some_and(|it| it.conditions.has_shortage())
        || admit::write_error(node, MAIN, Space::Memory, Lack::default()).is_some()
}

/// Whether a read across shards goes to `main`, although it could be
/// [validated](crate::cluster::forwarding::validation) without a lock. It does if that keeps its pipeline from
/// draining, and delays no other clients.
pub(crate) fn takes_read(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> bool {
    let (is_waiting, spread) = (ctx.has_earlier_replies(), pending::spread(ctx));
    let (has_crossing, mixing) = (spread.has_crossing, &mut ctx.client().pending.mixing);
    let is_mixed = match (*mixing, is_waiting) {
        (Mixing::Interrupted | Mixing::Resumed, true) if !has_crossing => {
            *mixing = Mixing::Resumed;
            return false;
        }
        _ => std::mem::take(mixing) == Mixing::Resumed,
    };
    (has_crossing || is_mixed)
        && !has_shortage(ctx.node)
        && !(unit.claim(Claim::of_command).keys.iter())
            .any(|key| contention::is_contended(&ctx.node.loans, key))
}

/// Whether a balancer's request within one lender may take a detour, so that `main` decides on its repetitions as on
/// those of a unit across shards. It asks the lender for an earlier attempt, which needs a layout.
pub(crate) fn is_repeated_in_main(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>) -> bool {
    ctx.request.id.is_some_and(RequestId::is_of_balancer)
        && ctx.request.ticket.is_none()
        && ctx.node.engine.owners().layout().is_some()
        && !unit.spec.is(flag::BLOCKING)
        && ![CommandId::Migrate, CommandId::Watch].contains(&unit.spec.id)
        && unit.watched().is_none()
        && unit.has_several_tags()
}

/// Whether a loan of its one key changes nothing for a unit, and delays no other clients.
fn is_cheap(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, key: &[u8]) -> bool {
    use CommandId::{Bitfield, Restore, Setbit, Setrange};
    // OBJECT, MEMORY USAGE and RESTORE concern more than an image. The others may create a long one from a few bytes.
    let is_plain = |spec: &CommandSpec| {
        !spec.is_subcommand() && !matches!(spec.id, Restore | Bitfield | Setbit | Setrange)
    };
    let (is_plain, bytes) = match unit.work {
        Work::Transaction(exec) => {
            let words = exec.parts.iter().flat_map(|it| it.args.iter());
            (
                exec.parts.iter().all(|it| is_plain(it.spec)),
                words.map(<[u8]>::len).sum(),
            )
        }
        Work::Command(..) | Work::Watch(..) => (is_plain(unit.spec), ctx.request.bytes),
    };
    let reply_bytes =
        (ctx.client().pending.forwarded_reply_bytes).filter(|_| !unit.needs.may_write);
    // A forced copy lets only the commands in its source wait.
    let copying = ctx
        .node
        .engine
        .owners()
        .layout()
        .and_then(|it| it.copying());
    is_plain
        && copying.is_none_or(|it| !it.bundle.contains(key))
        && bytes.max(reply_bytes.unwrap_or(0)) <= KEY_BYTES_MAX
        && !ctx.client().modes.no_touch
        && !contention::is_contended(&ctx.node.loans, key)
}

/// Lets a balancer's unit wait, while the balancer may still repeat an earlier one that has
/// [failed](crate::node::clients::failures). A balancer that is silent has to use another connection.
#[inline]
pub(crate) fn follow_failure(ctx: &mut Context<'_, '_, '_>, is_crossing: bool) -> Option<Flow> {
    ctx.request.id.filter(|_| ctx.request.ticket.is_none())?;
    let failures = &mut ctx.node.waiting.failures;
    if failures.wait(ctx.conn, is_crossing, ctx.net.now())? {
        ctx.client().pending.order.on_refused();
        return Some(Flow::Waits(Reason::Turn));
    }
    Some(Flow::Waits(Reason::Balancer))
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
    } else if let Some(flow) = follow_failure(ctx, true) {
        return flow;
    }
    let spread = pending::spread(ctx);
    spread.add(Reach::One(MAIN), Some(Rank::of(unit.spec)));
    (spread.has_crossing, spread.detours) = (true, detours);
    let (owners, client, mut crossing) = (
        ctx.node.engine.owners().clone(),
        ctx.client(),
        Crossing::default(),
    );
    if unit.watched().is_some() {
        (crossing.watched.client, crossing.watched.keys) = (client.id, client.watched.keys.clone());
        client.pending.watching = owners.shards_of(&client.watched.keys).into_iter().collect();
    }
    if outbound::is_write(unit) {
        writes::note_borrowing(ctx, unit);
    }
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
