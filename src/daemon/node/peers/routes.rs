//! The order in which requests go to other nodes, and what becomes of them: a state machine without a network.
//!
//! ```text
//!   add ─▶ waiting ── send ──▶ sent ── on_reply ───────▶ removed
//!            ▲                  │ ├─ on_link_lost ─────▶ removed, if it writes and has no id, or the second time
//!            └── on_rejected ───┘ └─ on_link_lost: it waits again
//! ```
//!
//! - The requests for one shard reach its leaders in the order in which they were added. While one node has requests
//!   that it has not answered, nothing is sent to another; once it has rejected one, nothing is sent at all until it
//!   has answered or rejected the rest.
//! - The receiver helps: after it has rejected a request it rejects all that follow, up to the first one that is marked
//!   as *fresh*: it was sent when no other was pending. Otherwise the receiver could become the leader between two
//!   requests and execute the second without the first.
//! - A rejected request is sent to another leader at once, but only once; then at the next tick. Two nodes that take
//!   each other for the leader are therefore not kept busy.
//! - A request that is not answered for a long time is given up, but still counts as sent: it may still be executed.
//! - A request whose link is lost may have crashed that node: it is sent to one more node only. A loss does not count
//!   if the same process reconnects, or if the request has [only waited](Progress) there. After a second loss, the
//!   shard's requests wait for either node: up to three seconds in which they could be sent to a leader.
//! - A fence is never given up, and nothing is sent after it until it is answered. If its leader has no space to store
//!   it, later requests may go to that leader only: it has the fence in memory, and logs it with its next entry.
//! - Every added request is removed exactly once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use slab::Slab;

use crate::order::progress::Progress;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

/// How long a request may wait for a leader.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a sent request may remain unanswered, after those before it were answered.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// For how many ticks a former leader may leave requests unanswered.
const SILENT_TICKS_MAX: u32 = 5;
/// For how many ticks a request that was lost twice waits until one of those nodes answers again, while a leader could
/// get it. A link that was reset is opened again within a second after the network works.
const SUSPENDED_TICKS_MAX: u32 = 30;
/// Stands for a node that has crashed, or was busy until it was given up.
const STOPPED: NodeId = NodeId::MAX;
/// Serials are counted up to this number and then from 1 again: the highest bit of an id has another use.
const SERIAL_MAX: u32 = u32::MAX >> 1;

/// What becomes of a request whose node is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It is sent again.
    Read,
    /// It is removed: its outcome is unknown.
    Write,
    /// It is sent again. It writes, but the next leader recognizes it.
    Repeatable,
    /// It is sent again however often and long that takes.
    Fence,
}

/// A request for the leader of a shard.
struct Entry<T> {
    /// Number of its last transmission.
    serial: u32,
    /// Its place in the order of its shard.
    position: u64,
    shard: u16,
    kind: Kind,
    /// Whether a lost node may have executed it.
    is_repeated: bool,
    /// The nodes that it may have stopped; 0: none.
    suspects: [NodeId; 2],
    /// Whether the node that has it was busy meanwhile.
    was_busy: bool,
    /// After a loss: the position of its client's first unanswered request at the last tick, and how that has advanced.
    progress: Option<(u64, Progress)>,
    added: Nanos,
    /// The node that it was sent to; 0: it waits.
    node: NodeId,
    /// `None`: it was given up.
    request: Option<T>,
}

impl<T> Entry<T> {
    /// The id of its last transmission.
    fn id(&self, key: usize) -> u64 {
        u64::from(self.serial) << 32 | key as u64
    }

    fn is_lost_twice(&self) -> bool {
        !self.suspects.contains(&0)
    }
}

/// The requests for one shard.
#[derive(Default)]
struct Route {
    /// The node that has the sent requests.
    node: NodeId,
    /// Number of sent requests.
    sent: usize,
    /// For how many ticks another node has led the shard.
    stale_ticks: u32,
    /// Ticks with a reachable leader since a request was lost for the second time. Nothing is sent until one of its
    /// nodes has survived, both have ended, or [`SUSPENDED_TICKS_MAX`] have passed.
    suspended_ticks: Option<u32>,
    /// Whether that node has rejected one.
    is_rejecting: bool,
    /// The key of the fence that was sent last, until it is answered or waits again.
    fence: Option<usize>,
    /// The fences that the node has had no space for, until they wait again: position and key.
    unstored: Vec<(u64, usize)>,
    /// Number of rejections in a row.
    rejections: u32,
    /// Waiting requests in order: position and key.
    waiting: VecDeque<(u64, usize)>,
    /// The leader according to the last node that rejected a request.
    hint: Option<NodeId>,
    /// The earliest position that was answered since the last check of the timeouts.
    answered: Option<u64>,
}

impl Route {
    /// The request with this key is no longer sent.
    fn on_returned(&mut self, key: usize) {
        self.sent -= 1;
        self.fence.take_if(|fence| *fence == key);
    }

    /// Lets the fences that were not stored wait again, before all later requests.
    fn repeat_unstored(&mut self) {
        while let Some((position, key)) = self.unstored.pop() {
            self.wait(position, key);
        }
    }

    fn wait(&mut self, position: u64, key: usize) {
        match self.waiting.back() {
            Some(&(last, _)) if last > position => {
                let at = self.waiting.partition_point(|&(other, _)| other < position);
                self.waiting.insert(at, (position, key));
            }
            _ => self.waiting.push_back((position, key)),
        }
    }
}

/// Requests for other nodes, by shard.
pub struct Routes<T> {
    all: Slab<Entry<T>>,
    serial: u32,
    /// Position of the last added request.
    last_position: u64,
    /// The time of the last tick.
    prolonged_at: Nanos,
    routes: BTreeMap<u16, Route>,
}

impl<T> Default for Routes<T> {
    fn default() -> Self {
        Routes {
            all: Slab::new(),
            serial: 0,
            last_position: 0,
            prolonged_at: 0,
            routes: BTreeMap::new(),
        }
    }
}

/// A request that was sent, and has no response.
pub struct Sent<'r, T> {
    /// The id with which it was sent.
    pub id: u64,
    /// Its place in the order of its shard.
    pub position: u64,
    /// Whether a lost node may have executed it.
    pub is_repeated: bool,
    /// The request.
    pub request: &'r T,
}

/// Requests that ended without a reply.
pub struct Expired<T> {
    /// They may have been executed.
    pub unknown: Vec<T>,
    /// They were not executed.
    pub undone: Vec<T>,
}

impl<T> Routes<T> {
    /// Whether a request for a shard is waiting or sent.
    pub fn has_pending(&self, shard: u16) -> bool {
        let route = self.routes.get(&shard);
        route.is_some_and(|it| it.sent > 0 || !it.waiting.is_empty() || !it.unstored.is_empty())
    }

    /// Whether a fence for a shard is [not stored](Self::on_unstored).
    pub fn has_unstored(&self, shard: u16) -> bool {
        let route = self.routes.get(&shard);
        route.is_some_and(|route| !route.unstored.is_empty())
    }

    /// Number of requests that are waiting or sent.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The leader of a shard according to the last node that rejected a request.
    pub fn hint(&self, shard: u16) -> Option<NodeId> {
        self.routes.get(&shard)?.hint
    }

    /// Notes the leader of a shard according to another node.
    pub fn set_hint(&mut self, shard: u16, leader: Option<NodeId>) {
        self.routes.entry(shard).or_default().hint = leader;
    }

    /// Adds a request, which waits until [`send`](Self::send). Returns its position.
    pub fn add(&mut self, shard: u16, kind: Kind, now: Nanos, request: T) -> u64 {
        self.last_position += 1;
        let position = self.last_position;
        let key = self.all.insert(Entry {
            serial: 0,
            position,
            shard,
            kind,
            is_repeated: false,
            suspects: [0; 2],
            was_busy: false,
            progress: None,
            added: now,
            node: 0,
            request: Some(request),
        });
        self.routes.entry(shard).or_default().wait(position, key);
        position
    }

    /// The request that was added last may have been executed before.
    pub fn mark_repeated(&mut self, shard: u16) {
        let last = self.routes.get(&shard).and_then(|it| it.waiting.back());
        last.into_iter()
            .for_each(|&(_, key)| self.all[key].is_repeated = true);
    }

    /// Calls `change` with the shard of each waiting request from a position on, and the request.
    pub fn for_waiting_since(&mut self, first: u64, mut change: impl FnMut(u16, &mut T)) {
        for (&shard, route) in &self.routes {
            let at = route
                .waiting
                .partition_point(|&(position, _)| position < first);
            for &(_, key) in route.waiting.range(at..) {
                self.all[key]
                    .request
                    .iter_mut()
                    .for_each(|it| change(shard, it));
            }
        }
    }

    /// The fences for a shard that are not sent. They precede all requests that are added afterwards.
    pub fn waiting_fences(&mut self, shard: u16) -> impl Iterator<Item = &mut T> {
        self.routes.entry(shard).or_default().repeat_unstored();
        let entries = self.all.iter_mut().map(|(_, entry)| entry);
        let fences =
            entries.filter(move |it| (it.shard, it.kind, it.node) == (shard, Kind::Fence, 0));
        fences.filter_map(|entry| entry.request.as_mut())
    }

    /// The fences for a shard that are not answered.
    pub fn fences(&self, shard: u16) -> impl Iterator<Item = &T> {
        let fences = self
            .all
            .iter()
            .filter(move |(_, it)| (it.shard, it.kind) == (shard, Kind::Fence));
        fences.filter_map(|(_, entry)| entry.request.as_ref())
    }

    /// Whether the request that was sent with this id is a fence.
    pub fn is_fence(&mut self, id: u64) -> bool {
        self.sent(id)
            .is_some_and(|(key, route)| route.fence == Some(key))
    }

    /// The request that was sent with this id, unless it is answered or given up.
    pub fn pending(&mut self, id: u64) -> Option<&T> {
        let (key, _) = self.sent(id)?;
        self.all[key].request.as_ref()
    }

    /// The requests for a shard that are waiting or sent.
    pub fn of_shard(&self, shard: u16) -> impl Iterator<Item = &T> {
        let entries = self
            .all
            .iter()
            .filter(move |(_, entry)| entry.shard == shard);
        entries.filter_map(|(_, entry)| entry.request.as_ref())
    }

    /// The sent requests of all shards, unless they were given up.
    pub fn all_sent(&self) -> impl Iterator<Item = Sent<'_, T>> {
        let entries = self.all.iter().filter(|(_, entry)| entry.node != 0);
        entries.filter_map(|(key, entry)| {
            Some(Sent {
                id: entry.id(key),
                position: entry.position,
                is_repeated: entry.is_repeated,
                request: entry.request.as_ref()?,
            })
        })
    }

    /// Sends the waiting requests of a shard to its leader, if that is allowed now. `put` receives the id of each,
    /// whether it is fresh, and whether it is repeated. `is_tick`: time has passed since the last attempt.
    pub fn send(
        &mut self,
        shard: u16,
        leader: NodeId,
        is_tick: bool,
        mut put: impl FnMut(u64, [bool; 2], &T),
    ) {
        let Some(route) = self.routes.get_mut(&shard) else {
            return;
        };
        let must_wait = route.sent > 0 && (route.node != leader || route.is_rejecting);
        let is_too_soon = route.rejections > 1 && !is_tick;
        if let Some(ticks) = &mut route.suspended_ticks {
            // A node that reaches no leader may be cut off itself, so that time is no sign of a crash.
            *ticks += u32::from(is_tick);
            return;
        }
        if must_wait || is_too_soon {
            return;
        }
        if route.node != leader {
            route.repeat_unstored();
        }
        (route.node, route.is_rejecting) = (leader, false);
        while let Some((_, key)) = route.waiting.pop_front_if(|_| route.fence.is_none()) {
            let entry = &mut self.all[key];
            route.fence = (entry.kind == Kind::Fence).then_some(key);
            // 0 is not a valid serial.
            self.serial = self.serial % SERIAL_MAX + 1;
            (entry.serial, entry.node, entry.progress) = (self.serial, leader, None);
            let is_fresh = route.sent == 0;
            route.sent += 1;
            if let Some(request) = &entry.request {
                put(entry.id(key), [is_fresh, entry.is_repeated], request);
            }
        }
    }

    /// The key and the route of the request that was sent with this id.
    fn sent(&mut self, id: u64) -> Option<(usize, &mut Route)> {
        let key = (id & u64::from(u32::MAX)) as usize;
        let entry = self.all.get(key)?;
        if entry.node == 0 || u64::from(entry.serial) != id >> 32 {
            return None;
        }
        let route = self.routes.get_mut(&entry.shard)?;
        Some((key, route))
    }

    /// Removes a request that was answered. Returns its shard, and the request unless it was given up.
    pub fn on_reply(&mut self, id: u64) -> Option<(u16, Option<T>)> {
        let (key, route) = self.sent(id)?;
        route.on_returned(key);
        route.rejections = 0;
        let entry = self.all.remove(key);
        if let Some(route) = self.routes.get_mut(&entry.shard) {
            route.answered = Some(route.answered.unwrap_or(u64::MAX).min(entry.position));
        }
        Some((entry.shard, entry.request))
    }

    /// Lets a rejected request wait again. `leader`: the leader according to the node that rejected it. Returns the
    /// shard.
    pub fn on_rejected(&mut self, id: u64, leader: Option<NodeId>) -> Option<u16> {
        let (key, route) = self.sent(id)?;
        route.on_returned(key);
        route.repeat_unstored();
        route.hint = leader;
        if !std::mem::replace(&mut route.is_rejecting, true) {
            route.rejections += 1;
        }
        let entry = &mut self.all[key];
        let (position, shard) = (entry.position, entry.shard);
        entry.node = 0;
        if entry.request.is_none() {
            self.all.remove(key);
        } else if let Some(route) = self.routes.get_mut(&shard) {
            route.wait(position, key);
        }
        Some(shard)
    }

    /// As [`on_rejected`](Self::on_rejected), for a request that may have been executed.
    pub fn on_undecided(&mut self, id: u64) {
        if let Some((key, _)) = self.sent(id) {
            self.all[key].is_repeated = true;
            self.on_rejected(id, None);
        }
    }

    /// The fence with this id has found no space. It is sent again after the next tick, or first to another leader.
    pub fn on_unstored(&mut self, id: u64) {
        let Some((key, route)) = self.sent(id) else {
            return;
        };
        route.on_returned(key);
        route.rejections = 0;
        let entry = &mut self.all[key];
        entry.node = 0;
        let route = self.routes.entry(entry.shard).or_default();
        route.unstored.push((entry.position, key));
    }

    /// The link to a node is closed. Returns the requests that are not sent again, in order.
    pub fn on_link_lost(&mut self, node: NodeId, may_have_crashed: bool) -> Vec<T> {
        let routes = self.routes.values_mut().filter(|it| it.node == node);
        routes.for_each(Route::repeat_unstored);
        self.give_up(may_have_crashed, |entry| entry.node == node)
    }

    /// A link to a node is ready. `has_survived`: its process is the same as on the former link.
    pub fn on_link_ready(&mut self, node: NodeId, has_survived: bool) {
        for (_, entry) in &mut self.all {
            for suspect in entry.suspects.iter_mut().filter(|it| **it == node) {
                *suspect = if has_survived { 0 } else { STOPPED };
            }
        }
        self.end_suspensions();
    }

    /// Lets the shards continue that have no request which was lost twice.
    fn end_suspensions(&mut self) {
        let all = &self.all;
        let suspended = self.routes.values_mut();
        for route in suspended.filter(|it| it.suspended_ticks.is_some()) {
            if !(route.waiting.iter()).any(|&(_, key)| all[key].is_lost_twice()) {
                route.suspended_ticks = None;
            }
        }
    }

    /// Shards with sent requests, and the node that has them.
    pub fn busy(&self) -> Vec<(u16, NodeId)> {
        let routes = self.routes.iter().filter(|(_, route)| route.sent > 0);
        routes.map(|(&shard, route)| (shard, route.node)).collect()
    }

    /// At every tick, for each [busy](Self::busy) shard: whether another node leads it now. Returns the writes that a
    /// silent former leader has not answered: its machine may be gone without closing the connection. Also returns the
    /// requests that were lost twice, after their wait.
    pub fn on_tick(&mut self, has_new_leader: &[(u16, bool)]) -> Vec<T> {
        let mut given_up = Vec::new();
        for route in self.routes.values_mut() {
            // Requests that still wait go first: otherwise two fences could take turns for ever.
            if route.waiting.is_empty() {
                route.repeat_unstored();
            }
            if let Some(ticks) = route.suspended_ticks {
                route.waiting.retain(|&(_, key)| {
                    let entry = &self.all[key];
                    let is_lost = entry.suspects == [STOPPED; 2]
                        || entry.is_lost_twice() && ticks > SUSPENDED_TICKS_MAX;
                    if is_lost {
                        given_up.extend(self.all.remove(key).request);
                    }
                    !is_lost
                });
            }
        }
        self.end_suspensions();
        for &(shard, is_stale) in has_new_leader {
            let Some(route) = self.routes.get_mut(&shard) else {
                continue;
            };
            route.stale_ticks = if is_stale { route.stale_ticks + 1 } else { 0 };
            if route.stale_ticks > SILENT_TICKS_MAX {
                route.stale_ticks = 0;
                given_up
                    .extend(self.give_up(false, |entry| entry.node != 0 && entry.shard == shard));
            }
        }
        given_up
    }

    /// Requests that will not be answered: they wait again, or are removed and returned. A request that may have
    /// crashed two nodes, or kept them busy until they were given up, is not sent to a third one.
    fn give_up(&mut self, may_have_crashed: bool, is_lost: impl Fn(&Entry<T>) -> bool) -> Vec<T> {
        let lost = self.all.iter().filter(|(_, entry)| is_lost(entry));
        let mut lost: Vec<(u64, usize)> = lost.map(|(key, entry)| (entry.position, key)).collect();
        lost.sort_unstable();
        let mut unknown = Vec::new();
        for (position, key) in lost {
            let entry = &mut self.all[key];
            let route = self.routes.entry(entry.shard).or_default();
            route.on_returned(key);
            let node = std::mem::take(&mut entry.node);
            let was_busy = std::mem::take(&mut entry.was_busy);
            if entry.kind != Kind::Fence && (was_busy || may_have_crashed) {
                let free = entry.suspects.iter_mut().find(|it| **it == 0);
                *free.expect("it is not sent after two losses") =
                    if may_have_crashed { node } else { STOPPED };
            }
            let is_certain = entry.suspects == [STOPPED; 2];
            if entry.kind == Kind::Write || entry.request.is_none() || is_certain {
                unknown.extend(self.all.remove(key).request);
            } else {
                if entry.is_lost_twice() {
                    route.suspended_ticks.get_or_insert(0);
                }
                entry.is_repeated = entry.kind == Kind::Repeatable;
                route.wait(position, key);
            }
        }
        unknown
    }

    /// At every tick: forgets the loss of each repeated request that is in a backlog of its own client. Those of other
    /// clients prove nothing, because a request may overtake them.
    pub fn note_progress<C: Ord>(&mut self, now: Nanos, client_of: impl Fn(&T) -> C) {
        let mut queues = BTreeMap::<_, Vec<&mut Entry<T>>>::new();
        let repeated = self
            .all
            .iter_mut()
            .filter(|(_, it)| it.node != 0 && it.suspects != [0; 2]);
        for (_, entry) in repeated {
            let client = entry.request.as_ref().map(&client_of);
            queues.entry((entry.shard, client)).or_default().push(entry);
        }
        for queue in queues.into_values() {
            let first = queue.iter().map(|it| it.position).min().unwrap_or(0);
            for entry in queue {
                let (known, progress) = entry.progress.get_or_insert((first, Progress::None));
                if std::mem::replace(known, first) < first {
                    progress.on_reply(now);
                }
                if progress.is_backlog() {
                    entry.suspects = [0; 2];
                }
            }
        }
    }

    /// Restarts the timeouts of the requests that were sent to a node, because it is busy.
    pub fn restart_timeouts(&mut self, node: NodeId, now: Nanos) {
        for (_, entry) in self.all.iter_mut().filter(|(_, entry)| entry.node == node) {
            (entry.added, entry.was_busy) = (now, true);
        }
    }

    /// At every tick: suspends the timeouts of the sent requests whose receiver ends them by a time of their own. The
    /// time without a leader still adds up, as for other requests.
    pub fn prolong(&mut self, now: Nanos, has_own_time: impl Fn(&T) -> bool) {
        let elapsed = now - std::mem::replace(&mut self.prolonged_at, now);
        let sent = self.all.iter_mut().map(|it| it.1).filter(|it| it.node != 0);
        sent.filter(|it| it.request.as_ref().is_some_and(&has_own_time))
            .for_each(|it| it.added = (it.added + elapsed).min(now));
    }

    /// Removes requests that have waited for a leader or for an answer for too long.
    pub fn expire(&mut self, now: Nanos) -> Expired<T> {
        let is_older =
            |added: Nanos, max: Duration| now.saturating_sub(added) > max.as_nanos() as Nanos;
        let (mut undone, mut unknown) = (Vec::new(), Vec::new());
        for route in self.routes.values_mut() {
            let all = &mut self.all;
            route.waiting.retain(|&(_, key)| {
                let stays = all[key].kind == Kind::Fence || !is_older(all[key].added, WAIT_MAX);
                if !stays {
                    let entry = all.remove(key);
                    match entry.is_repeated {
                        true => unknown.extend(entry.request),
                        false => undone.extend(entry.request),
                    }
                }
                stays
            });
        }
        for (_, entry) in self.all.iter_mut().filter(|(_, entry)| entry.node != 0) {
            let answered = self.routes[&entry.shard].answered;
            if answered.is_some_and(|it| it < entry.position) {
                // Its node is working through the requests before it.
                entry.added = now;
            } else if is_older(entry.added, ANSWER_MAX) {
                let expired = match entry.kind {
                    Kind::Write | Kind::Repeatable => &mut unknown,
                    Kind::Read => &mut undone,
                    Kind::Fence => continue,
                };
                expired.extend(entry.request.take());
            }
        }
        for route in self.routes.values_mut() {
            route.answered = None;
        }
        Expired { unknown, undone }
    }

    /// Removes the requests for which `condition` holds. Those that were sent are given up.
    pub fn cancel(&mut self, condition: impl Fn(&T) -> bool) -> Expired<T> {
        let (mut undone, mut unknown) = (Vec::new(), Vec::new());
        for (_, entry) in &mut self.all {
            let may_have_run = entry.is_repeated || entry.node != 0 && entry.kind != Kind::Read;
            let list = if may_have_run {
                &mut unknown
            } else {
                &mut undone
            };
            list.extend(entry.request.take_if(|request| condition(request)));
        }
        for route in self.routes.values_mut() {
            let all = &mut self.all;
            route
                .waiting
                .retain(|&(_, key)| all[key].request.is_some() || all.try_remove(key).is_none());
        }
        Expired { unknown, undone }
    }

    /// Shards with waiting requests.
    pub fn waiting(&self) -> Vec<u16> {
        let routes = self
            .routes
            .iter()
            .filter(|(_, route)| !route.waiting.is_empty());
        routes.map(|(&shard, _)| shard).collect()
    }
}

#[cfg(test)]
mod tests;
