//! A cut: while `main` has locked all other shards, their snapshots can begin at any time and still show one moment.
//!
//! ```text
//!   BACKUP CUT BEGIN ─▶ token ─▶ the leaders begin their snapshots ─▶ BACKUP CUT END token ─▶ OK: the locks have held
//! ```
//!
//! That moment is the one of the snapshot of `main`, which goes on meanwhile. Clients of the other shards wait, so a
//! cut also ends by itself. The cuts that wait for it then fail: after an outage, their clients may have left too, and
//! each would lock the shards for the whole time.

use super::{borrow, replica};
use crate::cluster::forwarding::forward;
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::exec::admit::{self, Needs};
use crate::exec::blocking::can_write;
use crate::features::loans::state::Loans;
use crate::loan::borrower::Status;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames;
use crate::node::waits::Reason;
use crate::wire::number;
use crate::wire::request::Args;

/// Ticks after which a cut ends by itself.
const TICKS_MAX: u32 = 30;
const ENDED: &str = "TRYAGAIN the cut has ended early: the snapshots may show different moments";
const AFTER_EXPIRY: &str = "TRYAGAIN the cut before this one was not ended in time";

/// Begins a cut for the present client, or ends the one with this token.
pub fn request(ctx: &mut Context<'_, '_, '_>, token: Option<&[u8]>) -> Flow {
    let args = match token {
        None => frames::command(&[b"BACKUP", b"CUT", b"BEGIN"]),
        Some(token) => frames::command(&[b"BACKUP", b"CUT", b"END", token]),
    };
    forward::request(
        ctx,
        CommandId::Backup,
        frames::encode_args(args.args()),
        MAIN,
        false,
    );
    Flow::Barrier
}

/// Executes such a request on the leader of `main`.
pub(crate) fn serve(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    // A later leader may have released the locks.
    if let Some(flow) = admit::wait(ctx, MAIN, Needs::default()) {
        return flow;
    }
    if !can_write(ctx.node, MAIN) {
        return Flow::Waits(Reason::Log(MAIN));
    }
    replica::update_roles(ctx.node, ctx.net);
    match args.get(3) {
        None => begin(ctx),
        Some(token) => end(ctx, number::parse_u64(token)),
    }
}

fn begin(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let (owners, loans) = (ctx.node.engine.keyspace.owners(), &mut ctx.node.loans);
    let progress = ctx
        .progress
        .as_mut()
        .expect("only a node with loans serves cuts");
    if ctx.node.engine.keyspace.ledger(MAIN).is_stepping() {
        return Flow::Waits(Reason::Step);
    }
    loans.renew(progress, owners.steps());
    match progress
        .unit
        .and_then(|it| Some((it, loans.borrower.status(it)?)))
    {
        Some((unit, _)) if unit <= loans.last_unit_at_expiry => return ctx.error(AFTER_EXPIRY),
        Some((unit, Status::Ready(..))) => {
            loans.borrower.keep(unit, u32::MAX);
            (loans.cut, progress.unit) = (Some((unit, TICKS_MAX)), None);
            ctx.reply.bulk(unit.to_string().as_bytes());
            return Flow::Continue;
        }
        Some((_, Status::Failed(_))) => return ctx.error(borrow::UNAVAILABLE),
        Some((_, Status::Waiting)) => {}
        None => progress.unit = Some(ctx.node.lock_lenders()),
    }
    Flow::Waits(Reason::Loan)
}

fn end(ctx: &mut Context<'_, '_, '_>, token: Option<u64>) -> Flow {
    let loans = &mut ctx.node.loans;
    let has_held = |(unit, _): &mut (u64, u32)| {
        token == Some(*unit) && matches!(loans.borrower.status(*unit), Some(Status::Ready(..)))
    };
    let Some((unit, _)) = loans.cut.take_if(has_held) else {
        return ctx.error(ENDED);
    };
    loans.borrower.remove(unit);
    ctx.reply.ok();
    Flow::Continue
}

/// Ten times a second.
pub(crate) fn tick(loans: &mut Loans) {
    match loans.cut.take() {
        Some((unit, 0)) => {
            loans.borrower.remove(unit);
            loans.last_unit_at_expiry = loans.borrower.last_unit();
        }
        cut => loans.cut = cut.map(|(unit, ticks)| (unit, ticks - 1)),
    }
}
