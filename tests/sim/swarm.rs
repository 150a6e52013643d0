//! The configuration that is drawn from a seed: the cluster, its clients, and the kinds of faults with their frequency.
//! Every seed has another mix, because one kind of fault can hide what another one would reveal ("Swarm Testing", Groce
//! et al., ISSTA 2012).

use std::time::Duration;

use fastrand::Rng;
use marline::config::DATABASES;
use marline::testing::buggify::Size;
use marline::testing::failpoint::Point;
use simulation::failpoints;
use simulation::net::Faults;

use super::nemesis::kinds::FaultKind;
use super::workload::Mix;
use super::world::Plan;

/// How long the clients run while faults are injected, in simulated seconds.
pub const SECONDS: u64 = 25;

/// The configuration of a run.
pub struct Swarm {
    pub plan: Plan,
    pub clients: usize,
    pub mix: Mix,
    /// Longest pause of a client, in milliseconds.
    pub pause_ms: u64,
    /// How long a client waits for a reply before it disconnects, in milliseconds.
    pub timeout_ms: u64,
    /// The relative frequency of each kind of fault.
    pub weights: Vec<(FaultKind, u32)>,
    /// Range of the time between two faults, in milliseconds.
    pub gap_ms: (u64, u64),
    /// Longest duration of a fault, in milliseconds.
    pub duration_ms: u64,
    /// Replaced constants, see [`marline::testing::buggify`].
    pub sizes: Vec<(Size, usize)>,
    /// The failpoint at which each node stops once. If set, there are more faults of this kind.
    pub failpoint: Option<Point>,
    /// How many of ten faults hit a leader instead of a random node.
    pub leader_faults: u32,
    /// Whether elections, leadership transfers and membership changes trigger faults.
    pub has_triggers: bool,
    /// Whether replicas are created again, because members change or lose their disks.
    pub moves_replicas: bool,
}

/// Draws replaced constants. Half of all seeds have none.
fn draw_sizes(rng: &mut Rng) -> Vec<(Size, usize)> {
    let is_enabled = rng.bool();
    let sizes = Size::ALL.into_iter().filter_map(|size| {
        let most = match size {
            Size::LogRetained | Size::Uncommitted => 4_000,
            Size::LogSnapshot => 40_000,
            Size::Message | Size::Committed | Size::SnapshotBlock => 300,
            Size::Corked | Size::BatchReply | Size::Fragment | Size::Job => 60,
            Size::SweepRounds => 40,
            // The clients expect that their writes are accepted.
            Size::StorePages => return None,
            Size::Inflight | Size::SnapshotSlice | Size::BlocksAhead | Size::PendingReplies => 6,
        };
        let chosen = rng.usize(1..=most);
        (is_enabled && rng.u8(..3) == 0).then_some((size, chosen))
    });
    sizes.collect()
}

/// Draws the latency of the network and the disks, and the sizes of reads and writes.
fn draw_network(rng: &mut Rng, mix: Mix) -> Faults {
    // The largest piece of data that arrives at once. If it is small, a fault may fall between two commands of a
    // pipeline.
    let pieces = match mix {
        Mix::Bursters => [64, 64, 64, 64, 64, 256, 1 << 10, 16 << 10],
        _ => [
            1,
            64,
            1 << 10,
            1 << 10,
            16 << 10,
            16 << 10,
            16 << 10,
            16 << 10,
        ],
    };
    // The latency. If it is high, more messages are in flight when a fault occurs.
    let delays = match mix {
        Mix::Bursters | Mix::Counters => [2_000_000, 20_000_000, 20_000_000],
        _ => [100_000, 2_000_000, 20_000_000],
    };
    Faults {
        delay_max_ns: delays[rng.usize(..3)],
        job_delay_max_ns: [500_000, 5_000_000][rng.usize(..2)],
        segment_max_bytes: pieces[rng.usize(..pieces.len())],
        segments_max: Some(6),
        short_write_percent: [0, 20][rng.usize(..2)],
        ..Faults::calm()
    }
}

/// Draws the frequency of each kind of fault. `join_weight` is at least 1 if members may change; `disk_loss` is the
/// kind of data loss that is allowed.
fn draw_weights(
    rng: &mut Rng,
    mix: Mix,
    join_weight: u32,
    disk_loss: Option<FaultKind>,
) -> Vec<(FaultKind, u32)> {
    let mut weights: Vec<(FaultKind, u32)> = Vec::new();
    for kind in FaultKind::ALL {
        let is_possible = (join_weight > 0 || !kind.changes_members())
            && (disk_loss.is_some() || !kind.loses_disks());
        // Kinds that this configuration is made for are never left out.
        let bonus = match kind {
            FaultKind::Join => join_weight,
            FaultKind::IsolateLeader if mix == Mix::Readers => 2,
            FaultKind::UnstableFollowers if mix == Mix::Readers => 10,
            FaultKind::SlowLinks if mix == Mix::Bursters => 5,
            FaultKind::LeaderClockJump if mix == Mix::Counters => 16,
            _ if Some(kind) == disk_loss => 10,
            _ => 0,
        };
        let weight = bonus + rng.u32(1..=4) * u32::from(rng.bool());
        if kind != FaultKind::Halt && is_possible && weight > 0 {
            weights.push((kind, weight));
        }
    }
    if weights.is_empty() {
        weights.push((FaultKind::Crash, 1));
    }
    weights
}

/// Draws the frequency of [`FaultKind::MemoryFull`], which a third of all seeds have.
fn draw_memory_weight(seed: u64) -> Option<(FaultKind, u32)> {
    let mut rng = Rng::with_seed(seed.rotate_left(40));
    (rng.u8(..3) == 0).then(|| (FaultKind::MemoryFull, rng.u32(2..=8)))
}

/// Draws the frequency of [`FaultKind::ElectionTimeout`], which a third of all seeds have.
fn draw_timeout_weight(seed: u64) -> Option<(FaultKind, u32)> {
    let mut rng = Rng::with_seed(seed.rotate_left(56));
    (rng.u8(..3) == 0).then(|| (FaultKind::ElectionTimeout, rng.u32(2..=8)))
}

/// Draws the kind of data loss that is allowed, if any.
fn draw_disk_loss(rng: &mut Rng) -> Option<FaultKind> {
    let loses_disks = rng.u8(..3) == 0;
    let kinds = [
        FaultKind::Wipe,
        FaultKind::Rot,
        FaultKind::Rot,
        FaultKind::Restore,
    ];
    loses_disks.then_some(kinds[rng.usize(..4)])
}

/// Draws the number of shards.
fn draw_shards(seed: u64, failpoint: Option<Point>, changes_members: bool) -> u16 {
    let has_several = Rng::with_seed(seed.rotate_left(32)).u8(..3) == 0
        || failpoint.is_some_and(failpoints::needs_several_shards);
    match (has_several, changes_members) {
        (false, _) => 1,
        (true, false) => 2,
        (true, true) => 4,
    }
}

impl Swarm {
    pub fn draw(seed: u64) -> Swarm {
        let mut rng = Rng::with_seed(seed);
        // In turn, so that few seeds cover all points. Everything else about failpoints is drawn from a separate
        // generator.
        let mut failpoint_rng = Rng::with_seed(!seed);
        let failpoint = Point::ALL[(seed % Point::ALL.len() as u64) as usize];
        let failpoint = Some(failpoint).filter(|_| failpoint_rng.u8(..4) > 0);
        let needs_changes = failpoint.is_some_and(failpoints::needs_membership_changes);
        let needs_snapshots = failpoint.is_some_and(failpoints::needs_snapshots);
        let changes_members = rng.u8(..4) == 0 || needs_changes;
        // With more nodes than replicas, some nodes forward all commands for a shard.
        let nodes = match changes_members {
            true => [3, 4, 5, 5, 5][rng.usize(..5)],
            false => 3,
        };
        let mix = match nodes == 5 && rng.u8(..4) > 0 {
            true => Mix::Bursters,
            false => Mix::ALL[rng.usize(..Mix::ALL.len())],
        };
        let faults = draw_network(&mut rng, mix);
        let disk_loss = draw_disk_loss(&mut rng);
        // Drawn separately too: other seeds stay what they were.
        let mut secret_rng = Rng::with_seed(seed.rotate_left(16));
        let has_secret = secret_rng.u8(..3) == 0;
        let plan = Plan {
            has_secret,
            has_tls: Rng::with_seed(seed.rotate_left(48)).u8(..4) == 0,
            faults,
            snapshot_interval: [None, Some(Duration::from_secs(2))]
                [rng.usize(..2).max(needs_snapshots.into())],
            nodes,
            joiners: if changes_members { 5 - nodes } else { 0 },
            shards: draw_shards(seed, failpoint, changes_members),
            is_encrypted: rng.bool(),
            segment_bytes: [16 << 10, 64 << 10][rng.usize(..2)],
            mixes_versions: rng.u8(..3) == 0,
            db: Rng::with_seed(seed.rotate_left(24)).u8(..32) % DATABASES,
            ..Plan::new(seed)
        };
        let join_weight = u32::from(changes_members) + u32::from(needs_changes);
        let mut weights = draw_weights(&mut rng, mix, join_weight, disk_loss);
        if has_secret && secret_rng.bool() {
            weights.push((FaultKind::WrongSecret, secret_rng.u32(1..=4)));
        }
        weights.extend(draw_memory_weight(seed));
        weights.extend(draw_timeout_weight(seed));
        if failpoint.is_some() {
            weights.push((FaultKind::Halt, failpoint_rng.u32(1..=4)));
        }
        Swarm {
            plan,
            clients: rng.usize(3..=6),
            mix,
            pause_ms: [1_000, 2_000][rng.usize(..2)],
            // Clients with long pipelines must not disconnect before a fault has an effect.
            timeout_ms: match mix {
                Mix::Bursters | Mix::Counters => 4_000,
                _ => [500, 4_000][rng.usize(..2)],
            },
            weights,
            gap_ms: [(200, 2_500), (1_000, 8_000)][rng.usize(..2)],
            duration_ms: [600, 3_000, 8_000][rng.usize(..3)],
            sizes: draw_sizes(&mut rng),
            failpoint,
            leader_faults: [0, 5][rng.usize(..2)],
            has_triggers: rng.bool(),
            moves_replicas: changes_members || disk_loss.is_some(),
        }
    }

    /// Whether the wall clocks of a majority always agree.
    pub fn clocks_agree(&self) -> bool {
        !self.weights.iter().any(|(kind, _)| kind.sets_clocks())
    }
}
