//! Which of a connection's waiting units in `main` [share a loan](crate::loan::shared).
//!
//! Until the first one has requested its keys, the keys of those that follow are added to its loan. Units of `main`
//! alone keep their places between them. A unit with watches, a blocking command, a unit on all keys, and one that a
//! balancer repeats or another shard has referred, each get a loan of their own.

use crate::cluster::forwarding::received;
use crate::command::ranges::MAIN;
use crate::command::route::Owners;
use crate::command::session::RequestId;
use crate::command::spec::flag;
use crate::exec::admit::{self, Needs};
use crate::exec::command::Step;
use crate::exec::loans::sharing;
use crate::exec::unit::{Exec, Part, Unit, Work};
use crate::loan::borrower::Borrower;
use crate::loan::message::Crossing;
use crate::loan::shared::{Declared, SHARING_VERSION};
use crate::node::Node;
use crate::node::loans::Aside;
use crate::node::peers::forwarded::ParkedCommand;
use crate::node::peers::frames::Request;
use crate::node::peers::messages::{self, Message};
use crate::reactor::net::Net;
use crate::wire::request::OwnedArgs;

/// The most keys that the units of a shared loan declare.
const KEYS_MAX: usize = 2_048;
/// The most bytes of their requests.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Before attempts start: lets the units of each connection share the loan that the first one needs.
pub(in crate::cluster) fn widen_all(node: &mut Node, net: &Net<'_, Node>) {
    if node.common_version() < SHARING_VERSION {
        return;
    }
    let (owners, loans) = (node.engine.keyspace.owners(), &mut node.loans);
    let mut has_read = false;
    for (((_, shard), _), aside) in &mut loans.aside {
        if *shard == MAIN && aside.commands.len() > 1 {
            has_read |= widen(owners, &mut loans.borrower, aside);
        }
    }
    // A read that had to wait for the lease of an idle `main` would end the loan. This renews it before the grants.
    if has_read {
        admit::has_lease(node, net, MAIN);
    }
}

/// Extends the loan of one connection. Returns true if a unit that it has considered only reads.
fn widen(owners: &Owners, borrower: &mut Borrower, aside: &mut Aside) -> bool {
    let progress = &mut aside.progress;
    let has_met_keys = |it: &Crossing| !it.claim.is_empty();
    let Some(number) = progress.unit.filter(|&it| borrower.is_unstarted(it)) else {
        return false;
    };
    if progress.crossing.as_ref().is_some_and(has_met_keys) || progress.steps != owners.steps() {
        return false;
    }
    let sharing = progress.sharing.get_or_insert_default();
    let count = aside.commands.len().min(sharing.window);
    if count < 2
        || sharing.overdue > 0
        || std::mem::replace(&mut sharing.considered, count) == count
    {
        return false;
    }
    let (mut all, mut guards, mut only_reads) = (Declared::default(), Vec::new(), true);
    let (mut units, mut bytes, mut has_read) = (0, 0, false);
    for request in aside
        .commands
        .iter()
        .take(count)
        .map(ParkedCommand::request)
    {
        bytes += request.args.iter().map(<[u8]>::len).sum::<usize>();
        let fits = |(it, _): &(Declared, bool)| {
            all.keys.len() + it.keys.len() <= KEYS_MAX && it.keys.is_disjoint(&sharing.large)
        };
        let request = Some(request).filter(|_| bytes <= REQUEST_BYTES_MAX);
        let Some((request, (declared, is_read))) =
            request.and_then(|it| Some((it, needs(&it).filter(fits)?)))
        else {
            break;
        };
        all.keys.extend(declared.keys);
        all.read.extend(declared.read);
        guards.extend(guard(&request));
        only_reads &= is_read;
        has_read |= is_read;
        units += 1;
    }
    if units > 1 {
        guards.dedup();
        borrower.replace(number, all.demands(owners, &guards, only_reads));
        sharing.requested = Some((number, units));
    }
    has_read
}

/// The id that the lenders know as fenced when a request is given up.
pub(in crate::cluster) fn guard(request: &Request<'_>) -> Option<RequestId> {
    let head = request.head;
    let own = head.request.filter(|id| !id.is_of_client());
    head.guard.or(own.map(|id| id.outside_of(head.shard)))
}

/// The keys of a request, and whether it only reads; `None` if it shares no loan.
fn needs(request: &Request<'_>) -> Option<(Declared, bool)> {
    let (crossing, args) =
        messages::split_crossing(request.args).unwrap_or((Crossing::default(), request.args));
    if crossing != Crossing::default() || !request.pipeline.is_empty() {
        return None;
    }
    let (spec, message) = Message::decode(args, request.head.flags).ok()?;
    let declared = |work: Work<'_>| {
        let needs = Needs::default();
        sharing::declared(&Unit { spec, needs, work })
    };
    match message {
        Message::Command(args) if spec.parser.is_some() && spec.takes(args.len()) => {
            let declared = declared(Work::Command(args, &Step::Server))?;
            (!spec.is(flag::BLOCKING)).then_some((declared, !spec.is(flag::WRITE)))
        }
        Message::Script(Ok(call)) => {
            let [keys, read] = [(); 2].map(|()| call.keys.iter().map(Into::into).collect());
            Some((Declared { keys, read }, call.is_readonly))
        }
        Message::Transaction {
            client: None,
            parts,
            ..
        } => {
            let commands: Option<Vec<OwnedArgs>> = parts.iter().map(messages::arguments).collect();
            let parts = commands.as_ref()?.iter().map(OwnedArgs::args);
            let exec = Exec {
                parts: parts.map(received::decode_part).collect::<Option<_>>()?,
                watched: None,
                queued: None,
            };
            let is_read = |part: &Part<'_>| part.spec.effect.is_read();
            let only_reads = exec.parts.iter().all(is_read);
            Some((declared(Work::Transaction(&exec))?, only_reads))
        }
        _ => None,
    }
}
