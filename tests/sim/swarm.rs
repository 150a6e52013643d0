//! The configuration that is drawn from a seed: the cluster, its clients, and the kinds of faults with their frequency.
//! Every seed has another mix, because one kind of fault can hide what another one would reveal ("Swarm Testing", Groce
//! et al., ISSTA 2012).

use std::time::Duration;

use fastrand::Rng;
use marline::config::DATABASES;
use marline::node::peers::{OLDEST_VERSION, VERSION};
use marline::testing::buggify::Size;
use marline::testing::failpoint::Point;
use simulation::failpoints;
use simulation::net::Faults;

use super::nemesis::kinds::FaultKind;
use super::workload::roles::Mix;
use super::world::plan::Plan;

/// How long the clients run while faults are injected, in simulated seconds.
pub const SECONDS: u64 = 25;

/// The acknowledged writes that a configuration may lose. With any, only the clients run whose checks allow for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Losses {
    None,
    /// Any key may be evicted.
    Evicted,
    /// A power failure loses the last writes, because `--sync` is not `always`.
    Unsynced,
}

/// The configuration of a run.
pub struct Swarm {
    pub plan: Plan,
    pub losses: Losses,
    pub has_balancer: bool,
    /// Whether the clients are those of [`documents`](super::documents).
    pub has_search: bool,
    /// Whether a client sends FLUSHDB and SWAPDB.
    pub flushes: bool,
    /// Most units in a pipeline of the [`order`](super::order) clients, and their longest pause in milliseconds.
    pub pipeline_max: usize,
    pub pipeline_pause_ms: u64,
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
            Size::StepKeys | Size::MovedKey | Size::LentKey | Size::FlatDocument => return None,
            Size::Backlog | Size::HotBytes | Size::ColdValue | Size::ValueFile => return None,
            Size::ScrubPeriod | Size::Chunk | Size::ColdTurns | Size::SpareBytes => return None,
            Size::Inflight | Size::SnapshotSlice | Size::BlocksAhead | Size::PendingReplies => 6,
        };
        let chosen = rng.usize(1..=most);
        (is_enabled && rng.u8(..3) == 0).then_some((size, chosen))
    });
    sizes.collect()
}

/// Draws the size from which on borrowed keys are remote. A third of all seeds copy all of theirs.
fn draw_lent_key(seed: u64) -> Option<(Size, usize)> {
    let mut rng = Rng::with_seed(seed.rotate_left(36));
    let bytes = choose(&mut rng, &[0, 0, 1, 1, 8, 60]);
    (bytes > 0).then_some((Size::LentKey, bytes))
}

/// Draws the entries that a leader may send from its files. In half of all seeds, a follower seldom needs a snapshot.
fn draw_backlog(seed: u64) -> Option<(Size, usize)> {
    let mut rng = Rng::with_seed(seed.rotate_left(44));
    let bytes = choose(&mut rng, &[0, 0, 40_000, 1_000_000]);
    (bytes > 0).then_some((Size::Backlog, bytes))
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

/// Draws the frequencies of stalls within turns, which a third of all seeds have.
fn draw_stall_weights(seed: u64) -> Vec<(FaultKind, u32)> {
    let mut rng = Rng::with_seed(seed.rotate_left(60));
    if rng.u8(..3) > 0 {
        return Vec::new();
    }
    vec![
        (FaultKind::StalledTurn, rng.u32(2..=8)),
        (FaultKind::StalledFollower, rng.u32(4..=16)),
    ]
}

/// Draws the kind of data loss that is allowed, if any.
fn draw_disk_loss(rng: &mut Rng) -> Option<FaultKind> {
    let loses_disks = rng.u8(..3) == 0;
    let kinds = [
        FaultKind::Wipe,
        FaultKind::Rot,
        FaultKind::LostFiles,
        FaultKind::Restore,
    ];
    loses_disks.then_some(kinds[rng.usize(..4)])
}

/// Draws one of some values.
fn choose<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

/// Draws the number of nodes that bootstrap a cluster. With more nodes than replicas, some nodes forward all commands
/// for a shard.
fn draw_nodes(rng: &mut Rng, replicas: u8, changes_members: bool) -> usize {
    match replicas {
        _ if changes_members => choose(rng, &[3, 4, 5, 5, 5]),
        1 | 2 => rng.usize(replicas.into()..=3),
        _ => replicas.into(),
    }
}

/// Draws `maxmemory-policy`.
fn draw_eviction(rng: &mut Rng) -> &'static str {
    match rng.u8(..16) {
        0 => choose(rng, &["allkeys-lru", "allkeys-lfu", "allkeys-random"]),
        1..4 => choose(
            rng,
            &[
                "volatile-lru",
                "volatile-lfu",
                "volatile-random",
                "volatile-ttl",
            ],
        ),
        _ => "noeviction",
    }
}

/// Draws the number of shards.
fn draw_shards(seed: u64, failpoint: Option<Point>, changes_members: bool) -> u16 {
    let mut rng = Rng::with_seed(seed.rotate_left(32));
    let has_several = rng.u8(..3) == 0 || failpoint.is_some_and(failpoints::needs_several_shards);
    match (has_several, changes_members) {
        (false, _) => 1,
        // Seldom: idle shards take CPU time too.
        (true, _) if rng.u8(..6) == 0 => choose(&mut rng, &[7, 16, 16]),
        (true, false) => 2,
        (true, true) => 4,
    }
}

impl Swarm {
    /// Whether clients transfer between shards, while backups are taken.
    pub fn has_bank(&self) -> bool {
        self.plan.has_loans
            && (self.losses == Losses::Unsynced
                || self.losses == Losses::None && self.plan.seed.is_multiple_of(3))
    }

    /// The configuration of a seed whose keys move. Half of these begin with one shard.
    pub fn draw_with_moves(seed: u64) -> Swarm {
        let (mut swarm, mut rng) = (
            Swarm::draw(seed, true),
            Rng::with_seed(seed.rotate_left(28)),
        );
        swarm.plan.has_moves = true;
        swarm.plan.shards = if rng.bool() { 1 } else { swarm.plan.shards };
        swarm
            .sizes
            .push((Size::StepKeys, choose(&mut rng, &[5, 20, 20, 80])));
        swarm
            .sizes
            .extend((rng.u8(..4) < 2).then(|| (Size::MovedKey, rng.usize(20..200))));
        swarm
    }

    /// Lets the nodes spill nearly all values, also tiny ones, into files that are mostly small.
    pub fn add_spills(&mut self) {
        let mut rng = Rng::with_seed(self.plan.seed.rotate_left(28));
        self.sizes.extend([
            (Size::HotBytes, 1),
            (Size::ColdValue, choose(&mut rng, &[1, 1, 8])),
            (Size::ValueFile, choose(&mut rng, &[400, 8_000, 64 << 20])),
            (Size::ScrubPeriod, choose(&mut rng, &[500, 5_000])),
            (Size::Chunk, choose(&mut rng, &[1, 1, 100, 32 << 10])),
        ]);
    }

    /// Lets about a third of the faults leave processes little memory.
    pub fn add_shortages(&mut self) {
        self.plan.has_shortages = true;
        let others: u32 = self.weights.iter().map(|it| it.1).sum();
        self.weights.push((FaultKind::MemoryFull, others / 2 + 1));
    }

    /// Whether values are spilled to disk.
    pub fn spills(&self) -> bool {
        self.plan.has_disks && self.sizes.iter().any(|it| it.0 == Size::HotBytes)
    }

    /// Replaces the clients by those of documents. A cluster that needs neither loans nor moves gets one shard.
    pub fn add_search(&mut self, needs_loans: bool) {
        let (plan, mut rng) = (self.plan, Rng::with_seed(self.plan.seed.rotate_left(52)));
        if !needs_loans && !plan.has_moves && !plan.is_standalone {
            self.plan = Plan {
                shards: 1,
                has_loans: false,
                ..plan
            };
        }
        self.has_search = true;
        // Few documents are hidden during a move, unless nearly all count as large.
        self.sizes
            .extend((plan.has_moves && plan.seed % 2 == 1).then_some((Size::MovedKey, 20)));
        self.sizes
            .extend(rng.bool().then(|| (Size::FlatDocument, rng.usize(8..120))));
        self.sizes
            .extend(rng.bool().then(|| (Size::Job, rng.usize(1..20))));
    }

    /// `needs_loans`: the seed gets a cluster whose shards lend keys, whatever it would draw.
    pub fn draw(seed: u64, needs_loans: bool) -> Swarm {
        let mut rng = Rng::with_seed(seed);
        // In turn, so that few seeds cover all points. Everything else about failpoints is drawn from a separate
        // generator.
        let mut failpoint_rng = Rng::with_seed(!seed);
        let failpoint = Point::ALL[(seed % Point::ALL.len() as u64) as usize];
        let failpoint = Some(failpoint).filter(|_| failpoint_rng.u8(..4) > 0);
        let needs_changes = failpoint.is_some_and(failpoints::needs_membership_changes);
        let needs_snapshots = failpoint.is_some_and(failpoints::needs_snapshots);
        let changes_members = rng.u8(..4) == 0 || needs_changes;
        let is_standalone = !changes_members && rng.u8(..7) == 0 && !needs_loans;
        let replicas = match is_standalone {
            true => 1,
            false => choose(&mut rng, &[1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5]),
        };
        let nodes = match is_standalone {
            true => 1,
            false => draw_nodes(&mut rng, replicas, changes_members),
        };
        let sync = match rng.u8(..[6, 3][usize::from(is_standalone)]) {
            0 => choose(&mut rng, &["1s", "1s", "never"]),
            _ => "always",
        };
        let loses_unsynced = sync != "always" && rng.u8(..3) > 0;
        let eviction = if loses_unsynced {
            "noeviction"
        } else {
            draw_eviction(&mut rng)
        };
        let losses = match () {
            () if loses_unsynced => Losses::Unsynced,
            () if eviction.starts_with("allkeys") => Losses::Evicted,
            () => Losses::None,
        };
        let mix = match nodes == 5 && rng.u8(..4) > 0 {
            true => Mix::Bursters,
            false => Mix::ALL[rng.usize(..Mix::ALL.len())],
        };
        let faults = draw_network(&mut rng, mix);
        // The other replicas must have all data, and damage must not look like an unsynced tail.
        let disk_loss = draw_disk_loss(&mut rng).filter(|_| replicas >= 3 && sync == "always");
        // Drawn separately too: other seeds stay what they were.
        let mut secret_rng = Rng::with_seed(seed.rotate_left(16));
        let has_secret = secret_rng.u8(..3) == 0 && !is_standalone;
        // The faults that lose data choose their moment by a placement that only they change.
        let mut placing_rng = Rng::with_seed(seed.rotate_left(8));
        let mut varies = || changes_members && disk_loss.is_none() && placing_rng.bool();
        let mut loan_rng = Rng::with_seed(seed.rotate_left(20));
        let shards = draw_shards(seed, failpoint, changes_members);
        let has_shards = shards > 1 && !is_standalone;
        let has_loans = needs_loans || has_shards;
        let is_last_release = !needs_loans && has_shards && loan_rng.u8(..4) == 0;
        let plan = Plan {
            has_loans,
            version: if is_last_release {
                OLDEST_VERSION
            } else {
                VERSION
            },
            zones: 3 * usize::from(varies()),
            replace_after: ["10m", "1s"][usize::from(varies())],
            keep_history: choose(
                &mut Rng::with_seed(seed.rotate_left(12)),
                &["0", "0", "0", "0", "15s", "1h"],
            ),
            has_secret,
            has_tls: Rng::with_seed(seed.rotate_left(48)).u8(..4) == 0,
            faults,
            resolution_ns: choose(&mut rng, &[0, 1, 5, 5, 10, 10, 10, 10]) * 1_000_000,
            snapshot_interval: [None, Some(Duration::from_secs(2))]
                [rng.usize(..2).max(needs_snapshots.into())],
            nodes,
            is_standalone,
            replicas,
            sync,
            has_power_failures: sync == "always" || loses_unsynced,
            eviction,
            unknown_outcome: choose(&mut rng, &["error", "error-and-disconnect"]),
            has_containers: nodes > 1 && rng.u8(..8) == 0,
            joiners: if changes_members { 5 - nodes } else { 0 },
            shards: match has_loans {
                true => shards.max(loan_rng.u16(2..=4)),
                false => shards,
            },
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
        weights.extend(varies().then_some((FaultKind::Replicas, 3)));
        weights.extend(draw_memory_weight(seed));
        weights.extend(draw_timeout_weight(seed));
        weights.extend(draw_stall_weights(seed));
        if eviction != "noeviction" {
            weights.push((FaultKind::Eviction, rng.u32(4..=12)));
        }
        if plan.has_containers {
            weights.push((FaultKind::SilentNameServer, rng.u32(2..=8)));
        }
        if loses_unsynced {
            weights.push((FaultKind::Crash, rng.u32(4..=12)));
        }
        // The balancer would need a certificate, or the permission to send PROXY headers.
        let has_balancer = !plan.has_tls && !plan.has_containers;
        weights.retain(|(kind, _)| {
            (nodes > 1 || !kind.needs_peers()) && (has_balancer || !kind.needs_balancer())
        });
        if weights.is_empty() {
            weights.push((FaultKind::Crash, 1));
        }
        if failpoint.is_some() {
            weights.push((FaultKind::Halt, failpoint_rng.u32(1..=4)));
        }
        let mut sizes = draw_sizes(&mut rng);
        sizes.extend(draw_lent_key(seed).filter(|_| has_loans));
        sizes.extend(draw_backlog(seed));
        let has = |size| sizes.iter().any(|(it, _)| *it == size);
        // Whether each command takes many turns or round trips.
        let is_costly = plan.resolution_ns == 0
            || has(Size::Fragment)
            || has(Size::Inflight) && has(Size::Message);
        Swarm {
            plan,
            losses,
            has_balancer,
            has_search: false,
            flushes: rng.u8(..4) == 0,
            pipeline_max: match is_costly {
                true => 24,
                false => choose(&mut rng, &[120, 300]),
            },
            pipeline_pause_ms: choose(&mut rng, &[200, 400, 1_000]),
            clients: rng.usize(3..=6),
            mix,
            pause_ms: choose(&mut rng, &[300, 600, 1_000]),
            // Clients with long pipelines must not disconnect before a fault has an effect.
            timeout_ms: match mix {
                Mix::Bursters | Mix::Counters => 4_000,
                _ => [500, 4_000][rng.usize(..2)],
            },
            weights,
            gap_ms: [(200, 2_500), (1_000, 8_000)][rng.usize(..2)],
            duration_ms: [600, 3_000, 8_000][rng.usize(..3)],
            sizes,
            failpoint,
            leader_faults: [0, 5][rng.usize(..2)],
            has_triggers: rng.bool() && nodes > 1,
            moves_replicas: changes_members || disk_loss.is_some(),
        }
    }

    /// Whether the wall clocks of a majority always agree.
    pub fn clocks_agree(&self) -> bool {
        // One clock is that of a majority if there are fewer than three. A single replica starts with its own.
        let is_alone = self.plan.nodes < 3 || self.plan.replicas == 1;
        let sets_clocks = |kind: FaultKind| {
            kind.sets_clocks()
                || is_alone && matches!(kind, FaultKind::ClockJump | FaultKind::Suspend)
        };
        !self.weights.iter().any(|(kind, _)| sets_clocks(*kind))
    }

    /// Whether every shard keeps a majority if one node fails, once all replicas are in place.
    pub fn tolerates_failure(&self) -> bool {
        self.plan.replicas >= 3
    }

    /// Whether so few writes, appends or replies are in flight that round trips limit the throughput.
    pub fn is_throttled(&self) -> bool {
        self.sizes.iter().any(|(size, _)| {
            matches!(
                size,
                Size::Inflight | Size::PendingReplies | Size::Uncommitted
            )
        })
    }

    /// The choices whose frequency a campaign prints, by name.
    pub fn choices(&self) -> Vec<(&'static str, String)> {
        let plan = self.plan;
        let mut choices = vec![
            ("shards", format!("{:2}", plan.shards)),
            (
                "resolution",
                format!("{:2} ms", plan.resolution_ns / 1_000_000),
            ),
            ("sync", plan.sync.to_owned()),
            ("maxmemory-policy", plan.eviction.to_owned()),
            ("unknown-outcome", plan.unknown_outcome.to_owned()),
            ("losses", format!("{:?}", self.losses)),
            ("clients", format!("{:?}", self.mix)),
        ];
        match plan.is_standalone {
            true => choices.push(("nodes", "standalone".to_owned())),
            false => choices.extend([
                ("nodes", plan.nodes.to_string()),
                ("replicas", plan.replicas.to_string()),
                ("zones", plan.zones.to_string()),
                ("replace-after", plan.replace_after.to_owned()),
            ]),
        }
        let features = [
            ("balancer", self.has_balancer),
            ("FLUSHDB and SWAPDB", self.flushes),
            ("history", plan.keep_history != "0"),
            ("loans", plan.has_loans),
            ("moves", plan.has_moves),
            ("search", self.has_search),
            ("spills", self.spills()),
            ("shortages", plan.has_shortages),
            ("TLS", plan.has_tls),
            ("host names", plan.has_containers),
            ("cluster secret", plan.has_secret),
            ("encryption", plan.is_encrypted),
            ("mixed versions", plan.mixes_versions),
            ("moving replicas", self.moves_replicas),
        ];
        let used = features.into_iter().filter(|(_, is_used)| *is_used);
        choices.extend(used.map(|(name, _)| ("features", name.to_owned())));
        choices
    }
}
