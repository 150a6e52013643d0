//! Changing leaders, closed links, and the order in which requests are executed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::*;

const NODES: u32 = 3;
const SHARDS: u16 = 2;

/// A request with its number in the order of addition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    number: u32,
    shard: u16,
    is_write: bool,
}

#[derive(Debug, Clone, Copy)]
enum Response {
    Reply(u64),
    Rejected(u64, Option<NodeId>),
}

/// Another node: requests and responses on the link to it, and the shards for which it rejects requests.
#[derive(Default)]
struct Peer {
    requests: VecDeque<(u64, bool, Request)>,
    responses: VecDeque<Response>,
    rejecting: BTreeSet<u16>,
}

struct World {
    random: fastrand::Rng,
    routes: Routes<Request>,
    peers: BTreeMap<NodeId, Peer>,
    leaders: BTreeMap<u16, NodeId>,
    added: u32,
    now: Nanos,
    /// By shard: executed requests in order.
    executed: BTreeMap<u16, Vec<Request>>,
    removed: BTreeSet<Request>,
    unknown: BTreeSet<Request>,
    undone: BTreeSet<Request>,
}

impl World {
    fn new(seed: u64) -> World {
        World {
            random: fastrand::Rng::with_seed(seed),
            routes: Routes::default(),
            peers: (1..=NODES).map(|node| (node, Peer::default())).collect(),
            leaders: (0..SHARDS).map(|shard| (shard, 1)).collect(),
            added: 0,
            now: 1,
            executed: BTreeMap::new(),
            removed: BTreeSet::new(),
            unknown: BTreeSet::new(),
            undone: BTreeSet::new(),
        }
    }

    fn random_node(&mut self) -> NodeId {
        self.random.u32(1..=NODES)
    }

    fn peer(&mut self, node: NodeId) -> &mut Peer {
        self.peers.get_mut(&node).expect("a node")
    }

    fn remove(&mut self, request: Request) {
        assert!(
            self.removed.insert(request),
            "{request:?} was removed twice"
        );
    }

    /// Sends the waiting requests to a node that may or may not lead the shard.
    fn send(&mut self, shard: u16, is_tick: bool) {
        let assumed = match self.random.u8(..4) {
            0 => self.random_node(),
            1 => self.routes.hint(shard).unwrap_or(1),
            _ => self.leaders[&shard],
        };
        let requests = &mut self.peers.get_mut(&assumed).expect("a node").requests;
        self.routes
            .send(shard, assumed, is_tick, |id, [is_fresh, _], request| {
                requests.push_back((id, is_fresh, *request));
            });
    }

    fn add(&mut self) {
        let (shard, is_write) = (self.random.u16(..SHARDS), self.random.u8(..3) > 0);
        self.added += 1;
        let request = Request {
            number: self.added,
            shard,
            is_write,
        };
        let kind = if is_write { Kind::Write } else { Kind::Read };
        self.routes.add(shard, kind, self.now, request);
        self.send(shard, false);
    }

    /// A node executes or rejects its next request, as `cluster::forwarding::serve` does.
    fn execute_next(&mut self, node: NodeId) {
        let Some((id, is_fresh, request)) = self.peer(node).requests.pop_front() else {
            return;
        };
        let leader = self.leaders[&request.shard];
        let hint = (self.random.u8(..2) == 0).then_some(leader);
        let peer = self.peer(node);
        if is_fresh {
            peer.rejecting.remove(&request.shard);
        }
        if leader != node || peer.rejecting.contains(&request.shard) {
            peer.rejecting.insert(request.shard);
            return peer.responses.push_back(Response::Rejected(id, hint));
        }
        peer.responses.push_back(Response::Reply(id));
        self.executed
            .entry(request.shard)
            .or_default()
            .push(request);
    }

    /// The next response of a node arrives.
    fn receive(&mut self, node: NodeId) {
        let shard = match self.peer(node).responses.pop_front() {
            None => return,
            Some(Response::Reply(id)) => self.routes.on_reply(id).map(|(shard, request)| {
                request.into_iter().for_each(|request| self.remove(request));
                shard
            }),
            Some(Response::Rejected(id, leader)) => self.routes.on_rejected(id, leader),
        };
        if let Some(shard) = shard {
            self.send(shard, false);
        }
    }

    /// A link is closed: some requests on it still arrive, no response does.
    fn close_link(&mut self, node: NodeId) {
        let arriving = self.random.usize(..4);
        (0..arriving).for_each(|_| self.execute_next(node));
        *self.peer(node) = Peer::default();
        for request in self.routes.on_link_lost(node, true) {
            self.unknown.insert(request);
            self.remove(request);
        }
        if self.random.bool() {
            self.routes.on_link_ready(node, self.random.bool());
        }
    }

    fn tick(&mut self) {
        // A read is given up after the second loss.
        for request in self.routes.on_tick(&[]) {
            self.unknown.insert(request);
            self.remove(request);
        }
        for shard in self.routes.waiting() {
            self.send(shard, true);
        }
        let expired = self.routes.expire(self.now);
        for request in expired.undone {
            self.undone.insert(request);
            self.remove(request);
        }
        for request in expired.unknown {
            self.unknown.insert(request);
            self.remove(request);
        }
    }

    fn step(&mut self) {
        self.now += self.random.u64(..300_000_000);
        let node = self.random_node();
        match self.random.u8(..40) {
            0 => self.close_link(node),
            1 | 2 => {
                let shard = self.random.u16(..SHARDS);
                self.leaders.insert(shard, node);
            }
            3..=5 => self.tick(),
            6..=15 => self.add(),
            16..=27 => self.execute_next(node),
            _ => self.receive(node),
        }
    }

    /// Runs without faults until every request is removed.
    fn drain(&mut self) {
        for _ in 0..1_000 {
            for node in 1..=NODES {
                self.execute_next(node);
                self.receive(node);
            }
            self.tick();
            if self.routes.is_empty() {
                return;
            }
        }
        panic!("{} requests were never removed", self.routes.len());
    }

    fn check(&self) {
        assert_eq!(self.removed.len(), self.added as usize);
        for (shard, executed) in &self.executed {
            let writes = executed.iter().filter(|request| request.is_write);
            let numbers: Vec<u32> = writes.clone().map(|request| request.number).collect();
            let is_in_order = numbers.is_sorted_by(|a, b| a < b);
            assert!(
                is_in_order,
                "writes of shard {shard} were executed as {numbers:?}"
            );
            let undone = writes.clone().find(|write| self.undone.contains(write));
            assert_eq!(undone, None, "it was executed and reported as undone");
        }
        let executed: BTreeSet<Request> = self.executed.values().flatten().copied().collect();
        let known = self.removed.difference(&self.unknown);
        for request in known {
            let is_explained = executed.contains(request) || self.undone.contains(request);
            assert!(is_explained, "{request:?} was lost");
        }
    }
}

#[test]
fn writes_are_executed_at_most_once_and_in_order_under_faults() {
    for seed in 0..400 {
        println!("seed {seed}");
        let mut world = World::new(seed);
        (0..600).for_each(|_| world.step());
        world.drain();
        world.check();
    }
}

#[test]
fn a_request_that_two_nodes_reject_is_retried_at_the_next_tick() {
    let mut routes = Routes::default();
    routes.add(0, Kind::Write, 0, "write");
    let mut sent = Vec::new();
    for leader in [1, 2, 1, 2] {
        routes.send(0, leader, false, |id, _, _| sent.push(id));
        if let Some(&id) = sent.last() {
            routes.on_rejected(id, Some(3 - leader));
        }
    }
    assert_eq!(sent.len(), 2);
    routes.send(0, 1, true, |id, _, _| sent.push(id));
    assert_eq!(sent.len(), 3);
}

#[test]
fn a_request_is_sent_again_after_any_number_of_silent_links() {
    let mut routes = Routes::default();
    routes.add(0, Kind::Read, 0, "read");
    for node in 1..=3 {
        let mut sent = 0;
        routes.send(0, node, false, |_, _, _| sent += 1);
        assert_eq!((sent, routes.on_link_lost(node, false)), (1, vec![]));
    }
    assert_eq!(routes.expire(u64::MAX).undone, ["read"]);
}

#[test]
fn a_query_waits_ten_seconds_for_leaders_in_all_and_any_time_on_a_leader() {
    const SECOND: Nanos = 1_000_000_000;
    let mut routes = Routes::default();
    routes.add(0, Kind::Read, 0, "query");
    let mut now = 0;
    let mut pass = |routes: &mut Routes<&'static str>, seconds| {
        let mut undone = Vec::new();
        for _ in 0..seconds {
            now += SECOND;
            routes.prolong(now, |_| true);
            undone.extend(routes.expire(now).undone);
        }
        undone
    };
    assert!(pass(&mut routes, 6).is_empty());
    routes.send(0, 1, false, |_, _, _| {});
    assert!(pass(&mut routes, 100).is_empty());
    assert!(routes.on_link_lost(1, false).is_empty());
    assert!(pass(&mut routes, 4).is_empty());
    assert_eq!(pass(&mut routes, 1), ["query"]);
}

#[test]
fn a_request_is_sent_again_in_its_order_if_one_of_two_lost_nodes_has_survived() {
    let mut routes = Routes::default();
    routes.add(0, Kind::Read, 0, "first");
    for node in 1..=2 {
        routes.send(0, node, false, |_, _, _| {});
        assert!(routes.on_link_lost(node, true).is_empty());
    }
    routes.add(0, Kind::Read, 0, "second");
    let mut sent = Vec::new();
    routes.send(0, 3, true, |_, _, request| sent.push(*request));
    assert!(sent.is_empty());
    routes.on_link_ready(2, true);
    routes.send(0, 3, false, |_, _, request| sent.push(*request));
    assert_eq!(sent, ["first", "second"]);
}

/// Lets the wait for two lost nodes pass while a third one leads. Returns the requests that are given up.
fn wait_with_a_leader<T>(routes: &mut Routes<T>) -> Vec<T> {
    for _ in 0..=SUSPENDED_TICKS_MAX {
        assert!(routes.on_tick(&[]).is_empty());
        routes.send(0, 3, true, |_, _, _| {});
    }
    routes.on_tick(&[])
}

#[test]
fn a_node_that_reaches_no_leader_gives_up_a_request_only_if_both_lost_nodes_have_ended() {
    for (has_survived, given_up) in [(true, &[][..]), (false, &["read"])] {
        let mut routes = Routes::default();
        routes.add(0, Kind::Read, 0, "read");
        for node in 1..=2 {
            routes.send(0, node, false, |_, _, _| {});
            assert!(routes.on_link_lost(node, true).is_empty());
        }
        for _ in 0..2 * SUSPENDED_TICKS_MAX {
            assert!(routes.on_tick(&[]).is_empty());
        }
        routes.on_link_ready(1, false);
        routes.on_link_ready(2, has_survived);
        assert_eq!(routes.on_tick(&[]), given_up);
    }
}

#[test]
fn a_request_that_has_kept_two_nodes_busy_until_they_fell_silent_is_given_up() {
    let mut routes = Routes::default();
    routes.add(0, Kind::Read, 0, "read");
    for (node, given_up) in [(1, &[][..]), (2, &["read"])] {
        routes.send(0, node, false, |_, _, _| {});
        routes.restart_timeouts(node, 0);
        assert_eq!(routes.on_link_lost(node, false), given_up);
    }
}

#[test]
fn a_write_with_an_id_is_sent_to_one_more_leader() {
    let mut routes = Routes::default();
    routes.add(0, Kind::Repeatable, 0, "write");
    routes.send(0, 1, false, |_, marks, _| assert_eq!(marks, [true, false]));
    assert!(routes.on_link_lost(1, true).is_empty());
    let mut sent = 0;
    routes.send(0, 2, false, |_, marks, _| {
        assert_eq!(marks, [true, true]);
        sent += 1;
    });
    assert_eq!(sent, 1);
    assert!(routes.on_link_lost(2, true).is_empty());
    routes.on_link_ready(1, false);
    assert_eq!(wait_with_a_leader(&mut routes), ["write"]);
    routes.add(0, Kind::Repeatable, 0, "write");
    routes.send(0, 1, false, |_, _, _| {});
    assert!(routes.on_link_lost(1, true).is_empty());
    let expired = routes.expire(u64::MAX);
    assert_eq!((expired.unknown, expired.undone), (vec!["write"], vec![]));
}

#[test]
fn a_crash_does_not_count_for_a_request_that_has_waited_in_a_backlog() {
    for (gap_ms, has_two_clients, given_up) in
        [(300, false, &[][..]), (100, false, &[3]), (300, true, &[3])]
    {
        let client_of = |request: &i32| has_two_clients && *request == 3;
        let (mut routes, mut ids) = (Routes::default(), Vec::new());
        for request in 1..=3 {
            routes.add(0, Kind::Repeatable, 0, request);
        }
        routes.send(0, 1, false, |_, _, _| {});
        assert!(routes.on_link_lost(1, true).is_empty());
        routes.send(0, 2, false, |id, _, _| ids.push(id));
        routes.note_progress(0, client_of);
        for (id, ms) in ids.into_iter().zip([1_000, 1_000 + gap_ms]) {
            routes.on_reply(id);
            routes.note_progress(ms * 1_000_000, client_of);
        }
        assert!(routes.on_link_lost(2, true).is_empty());
        assert_eq!(wait_with_a_leader(&mut routes), given_up);
    }
}

#[test]
fn requests_to_a_busy_node_do_not_time_out() {
    let mut routes = Routes::default();
    for (shard, node) in [(0, 1), (1, 2)] {
        routes.add(shard, Kind::Write, 0, node);
        routes.send(shard, node, false, |_, _, _| {});
    }
    let limit = ANSWER_MAX.as_nanos() as Nanos;
    routes.restart_timeouts(1, limit);
    assert_eq!(routes.expire(2 * limit).unknown, [2]);
    assert_eq!(routes.expire(2 * limit + 1).unknown, [1]);
}

#[test]
fn a_request_does_not_time_out_while_those_before_it_are_answered() {
    let (mut routes, mut ids) = (Routes::default(), Vec::new());
    for request in ["skipped", "first", "second", "last"] {
        routes.add(0, Kind::Write, 0, request);
    }
    routes.send(0, 1, false, |id, _, _| ids.push(id));
    let limit = ANSWER_MAX.as_nanos() as Nanos;
    assert_eq!(routes.on_reply(ids[1]), Some((0, Some("first"))));
    assert!(routes.expire(limit).unknown.is_empty());
    assert_eq!(routes.expire(2 * limit).unknown, ["skipped"]);
    assert_eq!(routes.on_reply(ids[2]), Some((0, Some("second"))));
    assert!(routes.expire(3 * limit).unknown.is_empty());
    assert_eq!(routes.expire(4 * limit + 1).unknown, ["last"]);
}

#[test]
fn a_queue_for_a_lock_does_not_time_out_because_a_request_has_passed_it() {
    let (mut routes, mut ids) = (Routes::default(), Vec::new());
    for request in ["first", "second", "third", "of another key"] {
        routes.add(0, Kind::Write, 0, request);
    }
    routes.send(0, 1, false, |id, _, _| ids.push(id));
    for (periods, at) in (1..).zip([3, 0, 1, 2]) {
        assert!(matches!(routes.on_reply(ids[at]), Some((0, Some(_)))));
        let now = periods * ANSWER_MAX.as_nanos() as Nanos;
        assert!(routes.expire(now).unknown.is_empty());
    }
}

#[test]
fn a_fence_outlasts_links_and_timeouts_and_nothing_passes_it() {
    let mut routes = Routes::default();
    routes.add(0, Kind::Fence, 0, "fence");
    let send = |routes: &mut Routes<&'static str>, node| {
        let mut sent = Vec::new();
        routes.send(0, node, true, |id, _, request| sent.push((id, *request)));
        sent
    };
    for node in 1..=3 {
        assert_eq!(send(&mut routes, node).len(), 1);
        assert!(routes.expire(u64::MAX).unknown.is_empty());
        assert!(routes.on_link_lost(node, true).is_empty());
        assert!(routes.expire(u64::MAX).undone.is_empty());
    }
    routes.add(0, Kind::Read, 0, "read");
    let [(id, "fence")] = send(&mut routes, 1)[..] else {
        panic!("more than the fence was sent");
    };
    assert!(send(&mut routes, 1).is_empty());
    assert_eq!(routes.on_reply(id), Some((0, Some("fence"))));
    assert!(matches!(send(&mut routes, 1)[..], [(_, "read")]));
}

#[test]
fn only_the_leader_that_had_no_space_for_a_fence_gets_requests_before_it() {
    let mut routes = Routes::default();
    let send = |routes: &mut Routes<&'static str>, node, expected: &str| {
        let mut sent = Vec::new();
        routes.send(0, node, false, |id, _, request| sent.push((id, *request)));
        assert!(sent.len() == 1 && sent[0].1 == expected, "{sent:?}");
        sent[0].0
    };
    routes.add(0, Kind::Fence, 0, "fence");
    routes.add(0, Kind::Repeatable, 0, "write");
    // The write is rejected by a leader that is deposed twice, and lost with one that restarts.
    for leader in [1, 1, 2] {
        let fence = send(&mut routes, leader, "fence");
        routes.on_unstored(fence);
        let write = send(&mut routes, leader, "write");
        match leader {
            1 => assert_eq!(routes.on_rejected(write, Some(2)), Some(0)),
            _ => assert!(routes.on_link_lost(2, true).is_empty()),
        }
    }
    let fence = send(&mut routes, 2, "fence");
    routes.on_unstored(fence);
    let write = send(&mut routes, 2, "write");
    routes.on_reply(write);
    assert!(routes.has_pending(0) && routes.on_tick(&[]).is_empty());
    let fence = send(&mut routes, 2, "fence");
    routes.on_reply(fence);
    assert!(routes.is_empty() && !routes.has_pending(0));
}

#[test]
fn a_cancelled_write_is_unknown_once_it_was_sent() {
    let mut routes = Routes::default();
    routes.add(0, Kind::Write, 0, "sent");
    routes.send(0, 1, false, |_, _, _| {});
    routes.add(0, Kind::Write, 0, "waiting");
    routes.add(0, Kind::Write, 0, "kept");
    let ended = routes.cancel(|&request| request != "kept");
    assert_eq!(
        (ended.unknown, ended.undone),
        (vec!["sent"], vec!["waiting"])
    );
    assert_eq!(routes.of_shard(0).collect::<Vec<_>>(), [&"kept"]);
}
