//! The order in which the members send `SMIGRATED` to node-redis.
//!
//! node-redis connects to a new master while it applies a message, and reports an error if a second message names that
//! master meanwhile, or removes a node twice. So **one member sends at a time,** as in Lamport's bakery algorithm. A
//! member with a message takes a ticket above all that it knows, and repeats `HOSTS turn=ticket` at every tick. It
//! sends when the others have had time to announce theirs, and no lower ticket is left. Then it announces the ticket 0,
//! which delays all others until it expires.
//!
//! A member that stops repeats `HOSTS stops`, so that no message assigns slots to it. Its condition does not show
//! that: a member that loads a snapshot announces the same one.

use crate::node::peers::Peers;
use crate::node::peers::frames::{self, Head};
use crate::node::peers::notices::Ticket;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;
use crate::wire::number;
use crate::wire::request::OwnedArgs;

use super::masters;

/// The time within which two members learn of each other's tickets: two ticks, also if the second is early.
const EXCHANGE: Nanos = 150_000_000;
/// How long a word holds. So a client has this time to apply a message.
const LIFETIME: Nanos = 700_000_000;
/// The ticket of a member that has just sent its message.
const SENT: u64 = 0;

/// Sends `HOSTS word …` to the other members.
pub(super) fn announce(peers: &mut Peers, words: &[String]) {
    let mut request = OwnedArgs::default();
    request.push(b"HOSTS");
    for word in words {
        request.push(word.as_bytes());
    }
    for (_, link) in peers.other_links() {
        frames::put_request(&mut link.requests, Head::of_node(0), request.args());
    }
}

/// At every tick: drops expired words, and announces that this node stops.
pub(super) fn tick(now: Nanos, peers: &mut Peers, is_stopping: bool) {
    let turns = &mut peers.notices.turns;
    turns.tickets.retain(|_, it| now - it.at < LIFETIME);
    turns.stopping.retain(|_, at| now - *at < LIFETIME);
    if is_stopping {
        announce(peers, &["stops".to_owned()]);
    }
}

/// Whether a member is reachable, and neither leaves nor stops.
pub(super) fn stays(peers: &Peers, member: NodeId) -> bool {
    masters::stays(peers, member) && !peers.notices.turns.stopping.contains_key(&member)
}

/// At every tick at which this node has a message: returns true if it may send that now.
pub(super) fn take(now: Nanos, peers: &mut Peers) -> bool {
    let (turns, member) = (&mut peers.notices.turns, peers.own.node);
    // A new ticket would replace the one that delays the others.
    if turns.tickets.contains_key(&member) {
        return false;
    }
    let highest = turns.tickets.values().map(|it| it.number).max();
    let number = highest.unwrap_or(SENT).saturating_add(1);
    let own = *turns.own.get_or_insert(Ticket { number, at: now });
    let is_first =
        (turns.tickets.iter()).all(|(&other, it)| (own.number, member) < (it.number, other));
    if is_first && now - own.at >= EXCHANGE {
        finish(now, peers);
        return true;
    }
    announce(peers, &[format!("turn={}", own.number)]);
    false
}

/// Returns true if this departing node may send without a ticket, because no other member departs or has one.
pub(super) fn take_at_once(now: Nanos, peers: &mut Peers) -> bool {
    let own = peers.own.node;
    let mut members = peers.map.iter().flat_map(|map| map.nodes.keys().copied());
    let is_alone = now - peers.notices.changed_at >= EXCHANGE
        && peers.notices.turns.tickets.keys().all(|&it| it == own)
        && members.all(|it| it == own || stays(peers, it) || !peers.is_reachable(it));
    if is_alone {
        finish(now, peers);
    }
    is_alone
}

fn finish(now: Nanos, peers: &mut Peers) {
    let sent = Ticket {
        number: SENT,
        at: now,
    };
    peers.notices.turns.own = None;
    peers.notices.turns.tickets.insert(peers.own.node, sent);
    announce(peers, &[format!("turn={SENT}")]);
}

/// Reads a word of another member's `HOSTS`, if it is `turn=ticket` or `stops`.
pub(super) fn on_word(now: Nanos, peers: &mut Peers, sender: NodeId, word: &[u8]) {
    let turns = &mut peers.notices.turns;
    if word == b"stops" {
        turns.stopping.insert(sender, now);
    } else if let Some(number) = word.strip_prefix(b"turn=").and_then(number::parse_u64) {
        turns.tickets.insert(sender, Ticket { number, at: now });
    }
}
