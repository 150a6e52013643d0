//! Progress: when the random faults have ended, one lasting [`Impairment`] is left that a cluster must tolerate. Every
//! node of the majority, and the balancer, must then execute a write and a read on every shard.

use std::time::Duration;

use fastrand::Rng;

use super::history::is_rejection;
use super::swarm::Swarm;
use super::world::connection::Format;
use super::world::troubles::Trouble;
use super::world::{Client, Entrance, World};

/// Two of the longest election timeouts (10 ticks, and 10 for the rank), and the timeout during which a restarted
/// replica grants no votes.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time that is allowed in addition for each snapshot that a replica needs: a node sends one after the other.
const SNAPSHOT_NS: u64 = 300_000_000;
/// Time that is allowed in addition if a backup was given up: its cut locks the shards until it ends by itself.
const CUT_NS: u64 = 3_100_000_000;
/// Round trips that are allowed in addition: to connect, to elect a leader, to forward and to commit.
const ROUND_TRIPS: u32 = 20;
/// Longest round trip at the finest resolution: with a sync, it stays below half of the election timeout.
const ROUND_TRIP_MS_MAX: u64 = 490;
/// Time before a rejected command is repeated, in nanoseconds.
const RETRY_NS: u64 = 50_000_000;
/// How long a disk counts as impaired after its trouble, in nanoseconds.
const DISK_RECOVERY_NS: u64 = 31_000_000_000;
/// How long a resumed node stays isolated.
const ISOLATION: Duration = Duration::from_millis(300);

/// A fault that lasts while progress is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    None,
    Paused,
    Crashed,
    Isolated,
    /// The link between two nodes is cut, in both directions or in one.
    CutLink,
    OneWayLink,
    LongRoundTrips,
    /// The same, and a node has crashed.
    LongRoundTripsAndCrash,
}

/// A client that writes a key and reads it.
struct Probe {
    entrance: Entrance,
    key: String,
    conn: Option<Client>,
    /// The replies of its current attempt, and the last error.
    replies: Vec<String>,
    error: String,
    next_at: u64,
}

impl Probe {
    /// Returns true when both commands have succeeded.
    fn run(&mut self, world: &mut World) -> bool {
        let Some(conn) = self.conn else {
            if world.net.now() >= self.next_at {
                let (conn, key) = (world.open(self.entrance, Format::Resp2), &self.key);
                world.send(conn, &format!("SET {key} 1\nGET {key}"));
                self.conn = Some(conn);
            }
            return false;
        };
        self.replies.extend(std::iter::from_fn(|| world.line(conn)));
        if self.replies.len() < 2 && !world.is_closed(conn) {
            return false;
        }
        world.close(conn);
        let replies = std::mem::take(&mut self.replies);
        let is_done = replies == ["OK", "1"];
        // The commands can be repeated without harm.
        let has_failed = |it: &String| is_rejection(it) || it.starts_with("-UNKNOWN");
        self.error = format!("{replies:?}");
        assert!(
            is_done || replies.len() < 2 || replies.iter().any(has_failed),
            "SET and GET of {}: {replies:?}",
            self.key
        );
        (self.conn, self.next_at) = (None, world.net.now() + RETRY_NS);
        is_done
    }
}

/// A key of each shard that can have one.
fn keys(world: &World) -> Vec<String> {
    let of_shard = |shard| {
        let mut keys = (0..1_000).map(|number| format!("live{number}"));
        keys.find(|key| world.shard_of(key) == shard)
    };
    (0..world.shard_count()).filter_map(of_shard).collect()
}

/// The number of snapshots that the running nodes have begun to send.
fn sent_snapshots(world: &World) -> u64 {
    let peers = world
        .nodes()
        .filter_map(|node| world.node(node)?.cluster.peers());
    peers.map(|peers| peers.snapshots.sent).sum()
}

/// Whether a node that is not paused has a cut.
fn has_cut(world: &World) -> bool {
    let running = world.nodes().filter(|&node| !world.is_paused(node));
    running
        .filter_map(|node| world.node(node))
        .any(|node| node.loans.has_cut())
}

/// Checks that these nodes and the balancer serve every shard in time.
fn check_served(world: &mut World, nodes: &[usize], round_trip: Duration, impairment: Impairment) {
    let nodes = nodes.iter().map(|&node| Entrance::Node(node));
    let entrances = nodes.chain(world.has_balancer().then_some(Entrance::Balancer));
    let keys = keys(world);
    let probe = |entrance, key: &String| Probe {
        entrance,
        key: key.clone(),
        conn: None,
        replies: Vec::new(),
        error: "no reply".to_owned(),
        next_at: 0,
    };
    let all = entrances.flat_map(|entrance| keys.iter().map(move |key| probe(entrance, key)));
    let mut probes: Vec<Probe> = all.collect();
    let end = world.net.now() + (TIMEOUT + ROUND_TRIPS * round_trip).as_nanos() as u64;
    let (before, mut had_cut) = (sent_snapshots(world), false);
    while let Some(Probe {
        entrance,
        key,
        error,
        ..
    }) = probes.first()
    {
        had_cut |= has_cut(world);
        let snapshots_ns = sent_snapshots(world).saturating_sub(before) * SNAPSHOT_NS;
        assert!(
            world.net.now() < end + snapshots_ns + u64::from(had_cut) * CUT_NS,
            "no progress ({impairment:?}): {entrance:?} does not serve shard {}: {error}",
            world.shard_of(key)
        );
        world.run_within(Duration::from_nanos(RETRY_NS), World::take_has_received);
        probes.retain_mut(|probe| !probe.run(world));
    }
}

/// Checks progress with a random impairment, and ends that.
pub fn check(world: &mut World, swarm: &Swarm) -> Impairment {
    let mut rng = Rng::with_seed(world.net.random());
    // Lookups that have begun while the name server was silent still have to time out.
    world.run_until("names are resolved", |world| {
        !world
            .troubles
            .any_since(world.net.now(), |it| it == Trouble::Names)
    });
    let mut nodes = world.members();
    // Leaders move away from a failed link, but not to a node whose disk has just been slow or full.
    let since = world.net.now().saturating_sub(DISK_RECOVERY_NS);
    let has_good_disks = !world.troubles.any_since(since, |it| {
        matches!(it, Trouble::Disk(_) | Trouble::Space(_))
    });
    let impairment = match rng.u8(..12) {
        _ if nodes.len() == 1 => Impairment::None,
        0 | 1 if !swarm.is_throttled() => Impairment::LongRoundTrips,
        _ if !swarm.tolerates_failure() => Impairment::None,
        2 if !swarm.is_throttled() => Impairment::LongRoundTripsAndCrash,
        3 if has_good_disks => Impairment::CutLink,
        4 if has_good_disks => Impairment::OneWayLink,
        5..8 => Impairment::Paused,
        8 | 9 => Impairment::Crashed,
        _ => Impairment::Isolated,
    };
    world.log(&format!("progress: {impairment:?}"));
    rng.shuffle(&mut nodes);
    let (node, others) = (nodes[0], &nodes[1..]);
    let mut round_trip = Duration::ZERO;
    let served = match impairment {
        Impairment::None => &nodes[..],
        Impairment::Paused => {
            world.pause(node);
            others
        }
        Impairment::Crashed => {
            world.crash(node);
            others
        }
        Impairment::Isolated => {
            world.isolate(node);
            others
        }
        Impairment::CutLink | Impairment::OneWayLink => {
            world.cut(node, others[0]);
            if impairment == Impairment::CutLink {
                world.cut(others[0], node);
            }
            // The leaders move away from both ends when these have noticed the silence.
            world.run_for(Duration::from_secs(2));
            &nodes[..]
        }
        Impairment::LongRoundTrips | Impairment::LongRoundTripsAndCrash => {
            let most = ROUND_TRIP_MS_MAX - 3 * world.plan().resolution_ns / 1_000_000;
            round_trip = Duration::from_millis(rng.u64(150..=most));
            world.set_round_trips(round_trip);
            let crashes = impairment == Impairment::LongRoundTripsAndCrash;
            match crashes {
                true => world.crash(node),
                // Until the leases have ended that shorter round trips have confirmed.
                false => world.run_for(Duration::from_secs(1)),
            }
            &nodes[usize::from(crashes)..]
        }
    };
    check_served(world, served, round_trip, impairment);
    if impairment == Impairment::Paused && world.is_paused(node) {
        check_resumed(world, node);
    }
    world.heal();
    world.recover(node);
    impairment
}

/// Resumes a node that was paused while the [`keys`] were created. It is isolated at first, so it may still act as a
/// leader. A write that changes nothing in its stale store must not be answered from that store.
fn check_resumed(world: &mut World, node: usize) {
    world.isolate(node);
    let keys = keys(world);
    let send = |key: String| {
        let client = world.connect(node);
        world.send(client, &format!("SET {key} {node} XX"));
        (key, client)
    };
    let clients: Vec<(String, Client)> = keys.into_iter().map(send).collect();
    world.resume(node);
    world.run_for(ISOLATION);
    for (key, client) in clients {
        let is_missing = world.line(client).is_some_and(|reply| reply == "(nil)");
        assert!(
            !is_missing,
            "node {node} has answered SET {key} XX from a stale store"
        );
        world.close(client);
    }
}
