//! Forwarded units that wait for keys: lent ones, or those of other shards.
//!
//! That may take many commits, or until a shard has a leader again. So such a unit leaves its
//! [lane](crate::cluster::forwarding::serve), and only the later units of its own client wait behind it.

use std::collections::{BTreeMap, VecDeque};

use super::sharing::{add_returns, close, on_ended};
use super::sharing_state::{AsideKey, Open};
use super::state::{Aside, Progress};
use super::{guests, inquiry, widening};
use crate::command::ranges::MAIN;
use crate::exec::admit;
use crate::features::tiering::values;
use crate::loan::borrower::Status;
use crate::node::Node;
use crate::node::clients::ticket::Requester;
use crate::node::peers::Cluster;
use crate::node::peers::forwarded::{Lane, ParkedCommand, Turn};
use crate::node::peers::frames::{self, NO_TOUCH, Request};
use crate::node::peers::gathering::Gathering;
use crate::node::peers::messages::{self, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::waits::Reason;
use crate::reactor::net::Net;

/// Runs or rejects a request. Returns what it has to wait for.
pub(crate) type Run<'r> = &'r dyn Fn(
    &mut Node,
    &mut Net<'_, Node>,
    (Lane, Turn),
    &Request<'_>,
    &mut Progress,
) -> Option<Reason>;

/// Runs a request, or sets it aside. Returns false if it has to wait in its lane.
pub(crate) fn attempt(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (lane, turn): (Lane, Turn),
    request: &Request<'_>,
    run: Run<'_>,
) -> bool {
    let client = (!node.loans.aside.is_empty()).then(|| client_of(request));
    // A request that names no client precedes all later ones of its lane.
    for client in client.flatten().into_iter().flat_map(|it| [it, 0]) {
        if let Some(aside) = node.loans.aside.get_mut(&(lane, client)) {
            aside.commands.push_back(ParkedCommand::new(request));
            if aside.progress.awaited == Some(Reason::Disk) {
                values::prefetch(node, request.head.db, request.args);
            }
            return true;
        }
    }
    let mut progress = Progress::default();
    let has_ended = step(node, net, (lane, turn), request, &mut progress, run);
    if has_ended || progress.awaited.is_none() {
        return has_ended;
    }
    // The questions of one poll follow no unit, and may all have to wait.
    if let Some(aside) = node.loans.aside.get_mut(&(lane, request.head.client)) {
        aside.commands.push_back(ParkedCommand::new(request));
        node.end_unit(&progress);
        return true;
    }
    let (commands, arrival) = (
        VecDeque::from([ParkedCommand::new(request)]),
        node.loans.next_arrival(),
    );
    node.loans.aside.insert(
        (lane, request.head.client),
        Aside {
            commands,
            progress,
            inquiries: BTreeMap::new(),
            arrival,
        },
    );
    true
}

/// The client whose earlier units a request has to follow.
fn client_of(request: &Request<'_>) -> Option<u64> {
    use Message::{Acknowledge, Ask, Census, Fence, Part, Query, Recall, Unblock, Unwatch};
    // The error of `decode` would search for a similar command.
    if messages::has_crossing(request.args) {
        return Some(request.head.client);
    }
    match Message::decode(request.args, request.head.flags) {
        // A unit without a client may wait for the questions of its own poll.
        Ok((
            _,
            Fence(..)
            | Acknowledge(..)
            | Unblock(_)
            | Part(_)
            | Message::Purge(..)
            | Ask(..)
            | Census(_)
            | Recall(..)
            | Message::Find(..)
            | Message::Found(..)
            | Message::ReadIndex
            | Message::Pause(_)
            | Query(_),
        )) => None,
        Ok((_, Unwatch(client))) => Some(client),
        _ => Some(request.head.client),
    }
}

/// Runs a request once. Returns true if it has ended.
fn step(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    place: (Lane, Turn),
    request: &Request<'_>,
    progress: &mut Progress,
    run: Run<'_>,
) -> bool {
    let (mut request, is_in_main) = (*request, request.head.shard == MAIN);
    if is_in_main && let Some((crossing, args)) = messages::split_crossing(request.args) {
        (progress.crossing, request.args) = (Some(crossing), args);
    }
    let has_waited = progress.awaited.take() == Some(Reason::Lock);
    let awaited = run(node, net, place, &request, progress);
    let has_ended = awaited.is_none();
    progress.awaited = awaited.filter(|it| it.leaves_lane());
    node.metrics.stats.loans.waits += u64::from(!has_waited && awaited == Some(Reason::Lock));
    if has_ended {
        node.end_unit(progress);
    } else if progress.referral.is_some() {
        refer(&mut node.cluster, net, &request, progress);
    }
    has_ended
}

/// Sends a unit to `main` if its last run has referred it.
fn refer(
    cluster: &mut Cluster,
    net: &Net<'_, Node>,
    request: &Request<'_>,
    progress: &mut Progress,
) {
    let (Some(crossing), Some(token), Some(peers)) = (
        progress.crossing.take(),
        progress.referral,
        cluster.peers_mut(),
    ) else {
        return;
    };
    let head = request.head;
    let unit = (progress.referred.take()).unwrap_or_else(|| frames::encode_args(request.args));
    let message = messages::with_crossing(&crossing, unit);
    let referred = ForwardedRequest {
        guard: widening::guard(request),
        client: token,
        ..ForwardedRequest::encoded(
            ReplyTo::Referral(token),
            head.db,
            head.format,
            head.flags & NO_TOUCH,
            message,
        )
    };
    // It is repeated like a read: this shard grants it no second lock after it was executed.
    peers.requests.add(MAIN, Kind::Read, net.now(), referred);
}

/// Whether the first unit of a client may get further now.
fn is_due(node: &Node, shard: u16, aside: &Aside) -> bool {
    let (loans, progress, keyspace) = (&node.loans, &aside.progress, &node.engine.keyspace);
    !keyspace.is_leader(shard)
        || match &progress.awaited {
            None => true,
            Some(Reason::Lock) => (progress.awaited_claim())
                .is_none_or(|claim| keyspace.ledger(shard).holders(claim).next().is_none()),
            Some(Reason::Exclusion) => loans.borrower.pausing().is_none(),
            Some(Reason::Loan) => !matches!(
                progress.unit.and_then(|it| loans.borrower.status(it)),
                Some(Status::Waiting)
            ),
            Some(Reason::Referral) => {
                let referral = progress.referral.and_then(|it| loans.referrals.get(&it));
                let id = aside.commands[0].request().head.request;
                referral.is_none_or(|it| it.response.is_some())
                    && id.is_none_or(|id| keyspace.ledger(shard).holder_of(id).is_none())
            }
            Some(Reason::Poll(token)) => {
                node.cluster.poll(*token).is_none_or(Gathering::is_complete)
            }
            Some(Reason::Step) => {
                !node.moves.has_next_step() && !keyspace.ledger(shard).is_stepping()
            }
            // A tick, an event or a pause ends these.
            Some(_) => false,
        }
}

/// Runs the units that need not wait any longer, in the order of their arrival. Returns true if one has ended.
pub(crate) fn resume(node: &mut Node, net: &mut Net<'_, Node>, run: Run<'_>) -> bool {
    let are_all_due = std::mem::take(&mut node.waiting.requests.are_forwarded_due);
    let has_read = node.tiering.take_progress();
    let mut has_ended = false;
    let mut due: Vec<(u64, AsideKey)> = Vec::new();
    for (&key @ ((conn, shard), _), it) in &node.loans.aside {
        let has_values = it.progress.awaited == Some(Reason::Disk) && has_read && {
            let number = Some(it.commands[0].request().head.id);
            values::is_due(&mut node.waiting.requests, Requester { conn, number })
        };
        if are_all_due || has_values || is_due(node, shard, it) {
            due.push((it.arrival, key));
        }
    }
    due.sort_unstable();
    for (_, mut key) in due {
        while let Some(open) = resume_client(node, net, key, run, &mut has_ended) {
            match guests::pass_on(&mut node.loans, open) {
                Ok(guest) => key = guest,
                Err(open) => {
                    add_returns(node, *open);
                    break;
                }
            }
        }
    }
    // A read that had to wait for the lease of an idle `main` would end its loan. This renews it before the grants.
    if widening::widen_all(node) | guests::invite(node) {
        admit::has_lease(node, net, MAIN);
    }
    has_ended
}

/// Runs the units of one client until one has to wait, or those of a shared loan have ended. Returns that loan.
fn resume_client(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    key: AsideKey,
    run: Run<'_>,
    has_ended: &mut bool,
) -> Option<Box<Open>> {
    let (mut aside, mut open) = (node.loans.aside.remove(&key)?, None);
    while open.is_none()
        && let Some(first) = aside.commands.front()
        && step(
            node,
            net,
            (key.0, Turn::Next),
            &first.request(),
            &mut aside.progress,
            run,
        )
    {
        aside.commands.pop_front();
        let mut sharing = aside.progress.sharing.take();
        open = (sharing.as_mut()).and_then(|it| on_ended(node, it, aside.commands.len()));
        (aside.progress, aside.arrival) = (Progress::default(), node.loans.next_arrival());
        (aside.progress.sharing, *has_ended) = (sharing, true);
        inquiry::hand_over(&mut node.cluster, &mut aside);
    }
    inquiry::ask_ahead(node, net, &mut aside);
    let unused = aside
        .progress
        .sharing
        .as_ref()
        .and_then(|it| it.open.as_ref());
    if unused.is_some_and(|it| it.has_had_guests)
        && aside.progress.unit.is_some()
        && let Some((declared, _)) = aside
            .commands
            .front()
            .and_then(|it| widening::needs(&it.request()))
    {
        guests::avoid(&mut node.loans, &declared, net.now());
    }
    if let Some(sharing) = &mut aside.progress.sharing {
        close(node, sharing);
    }
    if !aside.commands.is_empty() {
        node.loans.aside.insert(key, aside);
    }
    open
}
