//! Shared connections: the commands of many clients go straight to the leaders of their keys, in one frame a turn.
//!
//! ```text
//!   client ─┬─▶ its own connection: everything else, and what a leader has declined
//!           ├─▶ shared with others ─▶ leader of shard 1      reads, also pipelined;
//!           └─▶ shared with others ─▶ leader of shard 2      bursts of writes
//! ```
//!
//! A loop has one such *link* for each node and [profile](Profile). A shared request remains one of its client's own
//! connection: it has that guard, and is repeated as if that had been lost.
//!
//! Invariants, which the [shortcut](super::shortcut) and the [conversation](super::conversation::shared) keep:
//!
//! 1. A client has requests on its own connection or on shared ones, never on both.
//! 2. The shared writes of a client are one burst, and those for one link are in one frame.
//! 3. The reads of one shard take one link, and keep their order. After a declined one, all later ones are sent again.
//! 4. A client shares only after its own connection has run commands with its current settings.

use std::collections::BTreeMap;
use std::io::Write;
use std::rc::Rc;

use slab::Slab;

use crate::command::multiplex::{REQUESTS_MAX, Sessions, SharedRequest};
use crate::reactor::app::App;
use crate::reactor::id::{ConnId, ConnectorId};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;

use super::nodes::Suspect;
use super::state::Profile;

/// A frame is sent before the end of the turn when it has so many bytes.
const FRAME_BYTES_MAX: usize = 32 << 10;

/// When clients use shared connections.
#[derive(Debug)]
pub struct Rules {
    /// A client has got so many short replies to commands on keys; at least 1. Before a shared write, it has waited for
    /// all its replies so often in a row.
    pub credit_min: u32,
    /// The loop has fewer connections to clients and nodes together. 0: nothing is shared.
    pub sockets_max: usize,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            credit_min: 64,
            sockets_max: usize::MAX,
        }
    }
}

/// What a node has reported for shared connections.
#[derive(Debug, Clone, Default)]
pub struct Offer {
    /// How many more it accepts; if negative, it has so many too many. `None`: it has not reported that.
    spare_clients: Option<i64>,
    outdated_logins: u64,
    /// When that number has last changed.
    changed_at: Option<Nanos>,
}

impl Offer {
    /// Reads the fields of INFO.
    pub fn update(&mut self, fields: &BTreeMap<&str, &str>, now: Nanos) {
        let (spare, outdated) = (
            fields.get("marline_spare_clients"),
            fields.get("marline_outdated_logins"),
        );
        self.spare_clients = spare.and_then(|it| it.parse().ok());
        let outdated = outdated.and_then(|it| it.parse().ok()).unwrap_or(0);
        if std::mem::replace(&mut self.outdated_logins, outdated) != outdated {
            self.changed_at = Some(now);
        }
    }

    /// Whether the node knows that its clients may write elsewhere.
    pub fn is_known(&self) -> bool {
        self.spare_clients.is_some()
    }

    /// Takes a place for a connection. Returns false if there is none.
    pub fn take_place(&mut self) -> bool {
        let spare = self.spare_clients.as_mut().filter(|it| **it > 0);
        spare.map(|it| *it -= 1).is_some()
    }

    /// Whether a connection that was opened at this time has to be closed: its place is needed, or its clients could
    /// not log in again if it were lost with a write. It then counts as closed.
    pub fn revokes(&mut self, opened_at: Nanos) -> bool {
        let excess = self.spare_clients.as_mut().filter(|it| **it < 0);
        excess.map(|it| *it += 1).is_some() || self.changed_at >= Some(opened_at)
    }
}

/// The life of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// A client would have used it.
    Wanted,
    /// Its node has not accepted its settings yet.
    Opening(ConnectorId),
    /// It takes requests.
    Open(ConnId),
    /// It takes no further request, and is closed after its last response.
    Retired(ConnId),
    /// The balancer is closing it.
    Abandoned,
    /// It is not opened again before this time.
    Closed(Nanos),
}

/// A request without a response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Awaited {
    pub(super) client: ConnId,
    /// Counts the shared requests of that client.
    pub(super) serial: u64,
}

/// A frame without requests, which a node answers at once. It shows whether the packets of a silent link arrive.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) sent_at: Nanos,
    /// Its node at that time.
    pub(super) node: Suspect,
}

/// A shared connection.
#[derive(Debug)]
pub struct Link {
    /// The number of its node.
    pub node: usize,
    /// The settings of its clients.
    pub profile: Rc<Profile>,
    /// Whether it is open.
    pub state: LinkState,
    /// Whether its node has accepted its settings.
    pub(super) is_accepted: bool,
    /// How long it stays closed after its end, at least.
    pub(super) pause: Nanos,
    /// When it was opened.
    pub(super) opened_at: Nanos,
    /// When it last had a response, or a request while none was pending.
    pub(super) active_at: Nanos,
    /// When it last received any bytes.
    pub(super) received_at: Nanos,
    /// The probe that it has sent since then.
    pub(super) probe: Option<Probe>,
    /// Its requests without a response, by their id.
    pub(super) awaited: Slab<Awaited>,
    /// The requests of this turn, and how many there are.
    frame: Vec<u8>,
    frame_count: usize,
}

impl Link {
    /// Closes its connection at once. Its requests continue on the own connections of their clients.
    pub(super) fn abandon(&mut self, net: &mut Net<'_, impl App>) {
        match self.state {
            LinkState::Opening(connector) => net.disconnect(connector),
            LinkState::Open(conn) | LinkState::Retired(conn) => net.abort(conn),
            LinkState::Wanted | LinkState::Abandoned | LinkState::Closed(_) => return,
        }
        self.state = LinkState::Abandoned;
    }

    /// Takes no further request, and closes its connection if it awaits no response.
    pub(super) fn retire(&mut self, net: &mut Net<'_, impl App>) {
        match self.state {
            _ if self.awaited.is_empty() => self.abandon(net),
            LinkState::Open(conn) => self.state = LinkState::Retired(conn),
            _ => {}
        }
    }

    /// Sends its frame, also an empty one.
    pub(super) fn send_frame(
        &mut self,
        net: &mut Net<'_, impl App>,
        conn: ConnId,
        sessions: Sessions,
    ) {
        let len = Sessions::BYTES + self.frame.len();
        let mut head = Vec::with_capacity(64);
        // Writing to a vector cannot fail.
        let _ = write!(head, "*3\r\n$4\r\nREPL\r\n$5\r\nSHARE\r\n${len}\r\n");
        sessions.put(&mut head);
        self.frame.extend_from_slice(b"\r\n");
        net.write_to(conn, &head);
        net.write_to(conn, &self.frame);
        self.frame.clear();
        self.frame_count = 0;
    }

    /// Sends a [`Probe`].
    pub(super) fn send_probe(
        &mut self,
        net: &mut Net<'_, impl App>,
        conn: ConnId,
        sessions: Sessions,
        node: Suspect,
    ) {
        self.flush(net, sessions);
        self.send_frame(net, conn, sessions);
        let sent_at = net.now();
        self.probe = Some(Probe { sent_at, node });
    }

    /// Sends the requests of this turn, or drops them if its connection has ended.
    fn flush(&mut self, net: &mut Net<'_, impl App>, sessions: Sessions) {
        match self.state {
            _ if self.frame_count == 0 => {}
            LinkState::Open(conn) | LinkState::Retired(conn) => {
                self.send_frame(net, conn, sessions);
            }
            _ => (self.frame, self.frame_count) = (Vec::new(), 0),
        }
    }
}

/// The shared connections of a loop.
#[derive(Debug)]
pub struct Sharing {
    /// When clients use them.
    pub rules: Rules,
    /// The links.
    pub links: Slab<Link>,
    /// Their keys, by node and settings.
    keys: BTreeMap<(usize, Rc<Profile>), usize>,
    /// Number of the requests of all links without a response.
    awaited_count: usize,
    /// The links with requests of this turn.
    unsent: Vec<usize>,
    /// The beginning of each frame.
    pub(super) sessions: Sessions,
    /// Until then, no link with a login is opened. Nodes lock out an address after several wrong passwords, so one
    /// login is tried at a time, and none for long after a rejection.
    pub(super) logins_wait_until: Nanos,
    /// The links of a client's next requests; empty between two calls.
    pub(super) chosen: Vec<usize>,
}

impl Sharing {
    /// No links.
    pub fn new(sessions: Sessions) -> Sharing {
        Sharing {
            rules: Rules::default(),
            links: Slab::new(),
            keys: BTreeMap::new(),
            awaited_count: 0,
            unsent: Vec::new(),
            sessions,
            logins_wait_until: 0,
            chosen: Vec::new(),
        }
    }

    /// Number of links that have a connection.
    pub fn connections(&self) -> usize {
        let has_none = |it: &Link| matches!(it.state, LinkState::Wanted | LinkState::Closed(_));
        self.links.iter().filter(|(_, it)| !has_none(it)).count()
    }

    /// The key of the link to a node for these settings, if that is open. If there is none, it is wanted from now on.
    #[inline]
    pub(super) fn open_link(&mut self, node: usize, profile: &Rc<Profile>) -> Option<usize> {
        let key = *self
            .keys
            .entry((node, Rc::clone(profile)))
            .or_insert_with(|| {
                self.links.insert(Link {
                    node,
                    profile: Rc::clone(profile),
                    state: LinkState::Wanted,
                    is_accepted: false,
                    pause: 0,
                    opened_at: 0,
                    active_at: 0,
                    received_at: 0,
                    probe: None,
                    awaited: Slab::new(),
                    frame: Vec::new(),
                    frame_count: 0,
                })
            });
        matches!(self.links[key].state, LinkState::Open(_)).then_some(key)
    }

    /// Removes a link without a connection.
    pub(super) fn remove(&mut self, key: usize) {
        let link = self.links.remove(key);
        assert!(link.awaited.is_empty(), "a response is awaited");
        self.keys.remove(&(link.node, link.profile));
    }

    /// Sends the frame of an open link, unless it has room for so many further requests.
    #[inline]
    pub(super) fn make_room(&mut self, net: &mut Net<'_, impl App>, key: usize, count: usize) {
        let link = &mut self.links[key];
        if link.frame_count + count > REQUESTS_MAX || link.frame.len() >= FRAME_BYTES_MAX {
            link.flush(net, self.sessions);
        }
    }

    /// Adds a request to the frame of an open link, which chooses its id.
    #[inline]
    pub(super) fn add(
        &mut self,
        net: &mut Net<'_, impl App>,
        key: usize,
        awaited: Awaited,
        request: SharedRequest<'_>,
    ) {
        let link = &mut self.links[key];
        if link.awaited.is_empty() {
            link.active_at = net.now();
        }
        if link.frame_count == 0 {
            self.unsent.push(key);
        }
        let id = link.awaited.insert(awaited) as u64;
        SharedRequest { id, ..request }.put(&mut link.frame);
        link.frame_count += 1;
        self.awaited_count += 1;
        debug_assert!(link.frame_count <= REQUESTS_MAX, "no room was made");
    }

    /// Number of the requests of all links without a response.
    #[inline]
    pub(super) fn awaited_count(&self) -> usize {
        self.awaited_count
    }

    /// Removes the request of a link that has got its response; `None` if it has none with this id.
    #[inline]
    pub(super) fn take_awaited(&mut self, key: usize, id: u64) -> Option<Awaited> {
        let awaited = self.links[key].awaited.try_remove(id.try_into().ok()?)?;
        self.awaited_count -= 1;
        Some(awaited)
    }

    /// Removes all requests of a link that has ended.
    pub(super) fn take_all_awaited(&mut self, key: usize) -> Slab<Awaited> {
        let all = std::mem::take(&mut self.links[key].awaited);
        self.awaited_count -= all.len();
        all
    }

    /// Whether a link has requests of this turn.
    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// At the end of a turn: sends its frames.
    pub(super) fn flush(&mut self, net: &mut Net<'_, impl App>) {
        for key in self.unsent.drain(..) {
            if let Some(link) = self.links.get_mut(key) {
                link.flush(net, self.sessions);
            }
        }
    }
}
