//! Units that run on a [shared loan](crate::loan::shared).
//!
//! The first unit *opens* the loan when all grants have arrived. The others follow in the same turn, and [`close`] adds
//! the returns. Time stands still meanwhile, so that the changes of all these units and the returns are one entry.
//!
//! A unit that the loan does not serve gets a loan of its own: it has a large key or an undeclared one, or a lender
//! has refused the shared loan or has not granted it in time.

use bytes::Bytes;

use super::sharing_state::{Open, Requested, Sharing};
use super::state::Progress;
use super::{declared, replica};
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::exec::unit::Unit;
use crate::loan::borrower::Status;
use crate::loan::message::Crossing;
use crate::loan::shared::Images;
use crate::node::Node;
use crate::node::context::Context;

/// Bytes of changes, in `main` or in the images, after which no further unit joins the entry.
const CHANGED_BYTES_MAX: usize = 4 << 20;

/// The next step of a unit that may use a shared loan.
pub(super) enum Next {
    /// It waits for the grants.
    Wait,
    /// It gives up the loan with this number at the borrower, for one of its own.
    GiveUp(u64),
    /// It runs: the keyspace has its images.
    Run,
}

/// Takes the next step of a unit in `main` that may use a shared loan. `None`: it needs a loan of its own.
pub(super) fn advance(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Option<Next> {
    let progress = ctx.progress.as_deref_mut()?;
    let requested = progress.sharing.as_mut()?.requested.take();
    if let Some(requested) = requested.filter(|it| Some(it.number) == progress.unit) {
        let number = requested.number;
        let (borrower, sharing) = (&ctx.node.loans.borrower, progress.sharing.as_mut()?);
        match borrower.status(number)? {
            Status::Ready(..) => open(ctx.node, progress, requested),
            Status::Waiting if !borrower.is_late(number) => {
                sharing.requested = Some(requested);
                return Some(Next::Wait);
            }
            Status::Waiting | Status::Failed(_) => {
                sharing.limit_to(0);
                return Some(Next::GiveUp(number));
            }
        }
    }
    begin_borrowing(ctx, unit)
}

/// Opens a loan that has its grants.
fn open(node: &mut Node, progress: &mut Progress, requested: Requested) {
    let Requested {
        number,
        units,
        guests,
    } = requested;
    let Some(Status::Ready(loans, _)) = node.loans.borrower.status(number) else {
        unreachable!("the caller has seen the status");
    };
    let (mut images, at_ms) = (Images::new(loans), node.engine.at_ms());
    (node.loans.too_large).extend(images.large.iter().map(|key| crc32c::crc32c(key)));
    let sharing = progress.sharing.get_or_insert_default();
    (sharing.large, progress.unit) = (std::mem::take(&mut images.large), None);
    node.engine.keyspace.open_entry(MAIN, at_ms);
    node.loans.keeps_entry = true;
    sharing.open = Some(Box::new(Open {
        number,
        images,
        units,
        ended: 0,
        has_had_guests: !guests.is_empty(),
        guests,
        at_ms,
        logged: node.engine.keyspace.logged(),
    }));
}

/// Gives the keyspace the images for a unit, if the open loan has its keys.
fn begin_borrowing(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Option<Next> {
    let progress = ctx.progress.as_ref().filter(|it| it.unit.is_none())?;
    let (open, owners) = (
        progress.sharing.as_ref()?.open.as_ref()?,
        ctx.node.engine.owners(),
    );
    let mut declared = declared::of_unit(unit)?;
    if let Some(Crossing { claim, .. }) = &progress.crossing {
        declared.keys.extend(claim.keys.iter().cloned());
        declared.read.extend(claim.keys.iter().cloned());
    }
    declared.keys.retain(|key| owners.of_key(key) != MAIN);
    let images = open.images.of(&declared)?;
    let Some(Status::Ready(loans, _)) = ctx.node.loans.borrower.status(open.number) else {
        unreachable!("an open loan has its grants");
    };
    let lenders = declared.keys.iter().map(|key| &loans[&owners.of_key(key)]);
    for grant in lenders.filter_map(|it| it.grant.as_ref()) {
        ctx.request.lack.memory |= grant.contents.lacks_memory;
        ctx.request.lack.space |= grant.contents.lacks_space;
    }
    let claim = Claim {
        keys: declared.keys,
        ..Claim::default()
    };
    let engine = &mut ctx.node.engine;
    let loan = [(&claim, &images[..])].into_iter();
    engine.keyspace.begin_borrowing(loan, None, engine.at_ms());
    Some(Next::Run)
}

/// A unit has ended, and so many wait behind it. Closes the loan if no further unit may run on it. Returns it if the
/// units of its guests are next.
pub(super) fn on_ended(
    node: &mut Node,
    sharing: &mut Sharing,
    waiting: usize,
) -> Option<Box<Open>> {
    sharing.overdue = match std::mem::take(&mut sharing.has_timed_out) {
        true => waiting,
        false => sharing.overdue.saturating_sub(1),
    };
    (sharing.requested, sharing.considered) = (None, 0);
    let Some(open) = &mut sharing.open else {
        sharing.double_window();
        return None;
    };
    open.ended += 1;
    // A blocked client is served directly after the unit that has added its element.
    let must_end = open.images.has_woken
        || open.images.has_grown
        || open.images.changed_bytes > CHANGED_BYTES_MAX
        || node.engine.keyspace.logged() - open.logged > CHANGED_BYTES_MAX as u64;
    if must_end {
        close(node, sharing);
    } else if open.ended == open.units {
        sharing.double_window();
        return sharing.open.take();
    }
    None
}

/// Closes the open loan of a client, if there is one.
pub(super) fn close(node: &mut Node, sharing: &mut Sharing) {
    let Some(open) = sharing.open.take() else {
        return;
    };
    match open.ended == open.units {
        true => sharing.double_window(),
        false => sharing.limit_to(open.ended),
    }
    add_returns(node, *open);
}

/// Adds the returns of an open loan to the entry of its units.
pub(super) fn add_returns(node: &mut Node, open: Open) {
    assert_eq!(
        node.engine.at_ms(),
        open.at_ms,
        "the units of a shared loan and its returns are one entry"
    );
    let mut changes = open.images.into_changes();
    replica::with_borrower(node, |borrower, replica| {
        borrower.on_executed(replica, open.number, |lender| {
            let changes = changes.remove(&lender).unwrap_or_default();
            [changes.into(), Bytes::new()]
        });
    });
    node.loans.keeps_entry = false;
}
