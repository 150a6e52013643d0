//! One run: a seed, from the bootstrap of the cluster to the checks at the end.
//!
//! ```text
//!   bootstrap ─▶ safety: clients and faults ─▶ progress: a majority is healthy and must serve every shard
//!             ─▶ all nodes are healthy ─▶ checks: equal replicas, no leaks, valid histories
//! ```
//!
//! During the bootstrap each node may stop once at a failpoint; all other faults start after it.
//!
//! A failed check panics. The panic is caught here and reported with the latest events.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use marline::node::Node;
use marline::testing::buggify::{self, Size};
use marline::testing::failpoint::{self, Point};

use super::clients::Clients;
use super::invariants::Invariants;
use super::models::queue;
use super::nemesis::Nemesis;
use super::nemesis::kinds::FaultKind;
use super::nonces;
use super::order;
use super::progress;
use super::swarm::{Losses, SECONDS, Swarm};
use super::timeline;
use super::workload::{CANARY, Counts};
use super::world::World;

/// Timeout for the final placement of all replicas.
const PLACEMENT: Duration = Duration::from_secs(240);
/// How often CLUSTER FORGET is sent for a member, a second apart.
const FORGET_ATTEMPTS: usize = 20;
/// How long a former leader may take to learn the outcome of its last entries.
const OUTCOMES: Duration = Duration::from_secs(6);
/// Clients run until they have done enough, but for at most this many times the configured duration.
const DURATION_FACTOR_MAX: u64 = 6;

/// The options of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunOptions {
    pub seed: u64,
    /// Numbers of faults to leave out.
    pub without: BTreeSet<usize>,
    /// The number of clients; default: drawn from the seed.
    pub clients: Option<usize>,
    /// How long the clients run, in simulated seconds.
    pub seconds: u64,
    /// Whether the cluster has several shards and loans, whatever the seed draws.
    pub needs_loans: bool,
    /// Whether its keys move, whatever the seed draws.
    pub needs_moves: bool,
    /// Whether the clients are those of [`documents`](super::documents).
    pub has_search: bool,
    /// Whether values are spilled to disk, whatever the seed draws.
    pub needs_spills: bool,
    /// Whether processes run short of memory, whatever the seed draws.
    pub needs_shortages: bool,
}

impl RunOptions {
    pub fn new(seed: u64) -> RunOptions {
        RunOptions {
            seed,
            without: BTreeSet::new(),
            clients: None,
            seconds: SECONDS,
            needs_loans: false,
            needs_moves: false,
            has_search: false,
            needs_spills: false,
            needs_shortages: false,
        }
    }

    /// Keys move in a fifth of the fresh seeds, values are spilled in half of them, and memory is short in a third.
    /// Those up to a million stay what tests and mutations have chosen.
    pub(super) fn swarm(&self) -> Swarm {
        let mut swarm =
            match self.needs_moves || self.seed > 1_000_000 && self.seed.is_multiple_of(5) {
                true => Swarm::draw_with_moves(self.seed),
                false => Swarm::draw(self.seed, self.needs_loans),
            };
        if self.has_search {
            swarm.add_search(self.needs_loans);
        }
        if self.needs_spills || self.seed > 1_000_000 && self.seed % 2 == 1 {
            swarm.add_spills();
        }
        if self.needs_shortages || self.seed > 1_000_000 && self.seed.is_multiple_of(3) {
            swarm.add_shortages();
        }
        swarm
    }

    /// The command line that repeats the run.
    pub fn command(&self) -> String {
        let mut text = format!("scripts/sim --seed {}", self.seed);
        if let Some(clients) = self.clients {
            text.push_str(&format!(" --clients {clients}"));
        }
        if self.seconds != SECONDS {
            text.push_str(&format!(" --seconds {}", self.seconds));
        }
        if self.has_search {
            text.push_str(" --search");
        }
        if self.needs_spills {
            text.push_str(" --spills");
        }
        if self.needs_shortages {
            text.push_str(" --shortages");
        }
        if self.needs_moves {
            text.push_str(" --moves");
        }
        if self.needs_loans {
            text.push_str(" --loans");
        }
        if !self.without.is_empty() {
            let numbers: Vec<String> = self.without.iter().map(usize::to_string).collect();
            text.push_str(&format!(" --without {}", numbers.join(",")));
        }
        text
    }
}

/// The result of a successful run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// A hash of all deliveries and their times.
    pub trace: u64,
    pub simulated_ns: u64,
    /// What was drawn: the names of the choices, and their values.
    pub choices: Vec<(&'static str, String)>,
    /// Commands of all clients that were answered.
    pub replies: u64,
    /// Turns of all nodes.
    pub turns: u64,
    pub counts: Counts,
    /// The number of faults drawn, and the injected ones by kind.
    pub faults: usize,
    pub fired: BTreeMap<FaultKind, u64>,
    /// Hits of each failpoint, and nodes stopped at it.
    pub hits: BTreeMap<Point, u64>,
    pub kills: BTreeMap<Point, u64>,
}

/// A failed run.
#[derive(Debug, Clone)]
pub struct Failure {
    pub why: String,
    /// The latest events as a timeline.
    pub timeline: String,
    /// The number of faults drawn before the failure.
    pub faults: usize,
    /// The time of the failure in simulated seconds.
    pub seconds: u64,
}

thread_local! {
    /// Whether this thread is inside [`run`].
    static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
    static TIMELINE: RefCell<Option<(String, u64)>> = const { RefCell::new(None) };
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Saves the timeline of a world when a check panics. Outside of [`run`], prints its seed and events instead.
pub fn report(world: &World) {
    if !IS_RUNNING.get() {
        println!("seed {}, {:?}:", world.plan().seed, world.plan().faults);
        for event in world.events() {
            let node = event
                .node
                .map_or_else(String::new, |node| format!("node {node}: "));
            println!("  {:>9.3} s  {node}{}", event.at as f64 / 1e9, event.text);
        }
        return println!("{}", world.status());
    }
    let seconds = world.net.now() / 1_000_000_000;
    TIMELINE.set(Some((timeline::draw(world), seconds)));
}

/// Saves panic messages instead of printing them: they belong to the report of a failed run. With `RUST_BACKTRACE=1`
/// they include a backtrace.
pub fn capture_panics() {
    panic::set_hook(Box::new(|info| {
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        let text = info.payload_as_str().unwrap_or("a panic");
        let trace = Backtrace::capture();
        let trace = match trace.status() {
            BacktraceStatus::Captured => format!("\n{trace}"),
            _ => String::new(),
        };
        PANIC.set(Some(format!("{text}\n  at {place}{trace}")));
    }));
}

/// Runs one seed.
///
/// # Errors
/// A check has failed.
pub fn run(options: &RunOptions) -> Result<Outcome, Box<Failure>> {
    let mut faults = 0;
    IS_RUNNING.set(true);
    let ran = panic::catch_unwind(AssertUnwindSafe(|| simulate(options, &mut faults)));
    IS_RUNNING.set(false);
    ran.map_err(|_| {
        let (timeline, seconds) = TIMELINE.take().unwrap_or_default();
        let why = PANIC
            .take()
            .unwrap_or_else(|| "see the panic above".to_owned());
        Box::new(Failure {
            why,
            timeline,
            faults,
            seconds,
        })
    })
}

fn set_sizes(swarm: &Swarm) {
    for size in Size::ALL {
        let drawn = swarm.sizes.iter().find(|(it, _)| *it == size);
        buggify::set(size, drawn.map(|(_, value)| *value));
    }
}

/// Runs the clients without faults until they have enough replies, for at most so many seconds.
fn run_until_enough(world: &mut World, clients: &mut Clients, seconds: u64) {
    let end = world.net.now() + seconds * 1_000_000_000;
    while !clients.have_enough() && world.net.now() < end {
        clients.run(world);
        world.run_within(Duration::from_millis(50), World::take_has_received);
        world.observe_held_bundles();
    }
}

fn simulate(options: &RunOptions, faults: &mut usize) -> Outcome {
    let swarm = options.swarm();
    set_sizes(&swarm);
    let mut world = World::new(swarm.plan);
    let choices = swarm
        .choices()
        .into_iter()
        .map(|(name, value)| format!("{name} {}", value.trim()));
    world.log(&choices.collect::<Vec<_>>().join(", "));
    world.log(&format!("sizes: {:?}", swarm.sizes));
    world.survives_loss = swarm.tolerates_failure() && !swarm.moves_replicas;
    let mut nemesis = Nemesis::new(&swarm, &options.without, &mut world);
    nemesis.bootstrap(&mut world);
    let mut clients = Clients::start(&swarm, options.clients, &mut world);
    let began = world.net.now();
    let mut invariants = Invariants::new(2 * order::CLIENTS * swarm.pipeline_max);
    let mut end = began + options.seconds * 1_000_000_000;
    let times = [DURATION_FACTOR_MAX, 1][usize::from(options.seconds < SECONDS)];
    let latest = began + times * options.seconds * 1_000_000_000;
    while world.net.now() < end {
        nemesis.run(&mut world);
        *faults = nemesis.count();
        clients.run(&mut world);
        invariants.check(&mut world);
        if !clients.have_enough() {
            end = latest.min(end.max(world.net.now() + 1_000_000_000));
        }
        let next = end
            .min(nemesis.next_at())
            .min(clients.next_at())
            .min(invariants.next_at());
        let time = next.saturating_sub(world.net.now()).max(1);
        world.run_within(Duration::from_nanos(time), World::take_has_received);
    }
    world.log("all faults end");
    nemesis.end_all(&mut world);
    if options.seconds >= SECONDS {
        run_until_enough(&mut world, &mut clients, options.seconds);
        if !clients.have_enough() && swarm.is_throttled() {
            // A few tiny fragments in each round trip can be less than the clients write.
            buggify::set(Size::Fragment, None);
            run_until_enough(&mut world, &mut clients, options.seconds);
        }
    }
    if swarm.is_throttled() && swarm.plan.has_moves {
        // With one tiny fragment in each round trip, a step takes seconds.
        buggify::set(Size::Fragment, None);
    }
    clients.finish_moves(&mut world);
    if swarm.moves_replicas || swarm.plan.has_moves || !swarm.tolerates_failure() {
        wait_until_balanced(&mut world);
    }
    if swarm.is_throttled() {
        clients.wait_for_replies(&mut world);
    }
    let has_tiny_messages = swarm.sizes.iter().any(|it| it.0 == Size::Message);
    if swarm.losses == Losses::Unsynced || swarm.is_throttled() || has_tiny_messages {
        // A replica that has diverged, or lags by many tiny messages, counts for no majority yet.
        world.wait_until_replicas_are_equal();
    }
    let impairment = progress::check(&mut world, &swarm);
    if world.survives_loss && swarm.losses == Losses::None {
        queue::check_waiting(&mut world);
    }
    clients.wait_for_replies(&mut world);
    check_stalls(&mut world);
    clients.disconnect_all(&mut world);
    invariants.check(&mut world);
    nemesis.finish_removals(&mut world);
    wait_until_balanced(&mut world);
    world.wait_until_replicas_are_equal();
    invariants.check(&mut world);
    clients.check(&mut world);
    check_leaks(&mut world, nemesis.deaths());
    if swarm.plan.keep_history != "0" {
        super::past::check(&world, swarm.losses);
    }
    if options.seconds >= SECONDS {
        clients.check_activity();
        assert!(nemesis.count() > 0, "nothing was tested: no faults");
    }
    let mut choices = swarm.choices();
    choices.push(("progress despite", format!("{impairment:?}")));
    Outcome {
        trace: world.net.trace(),
        simulated_ns: world.net.now(),
        choices,
        replies: world.replies,
        turns: world.turns,
        counts: clients.counts(),
        faults: nemesis.count(),
        fired: nemesis.fired.clone(),
        hits: failpoint::hits(),
        kills: failpoint::kills(),
    }
}

fn wait_until_balanced(world: &mut World) {
    world.redirect_joining_nodes();
    world.forget_replaced();
    world.wait_until_balanced(PLACEMENT);
    // The command fails, or is still pending, while the meta shard has no leader.
    for _ in 0..FORGET_ATTEMPTS {
        if !world.forget_replaced() {
            return;
        }
        world.wait_until_balanced(PLACEMENT);
    }
    panic!("a replaced member cannot be forgotten");
}

/// Returns a node with pending work, and its kinds of work.
fn pending_work(world: &World) -> Option<(usize, Vec<(&'static str, usize)>)> {
    let of_node = |node| Some((node, world.node(node)?.pending_work()));
    let mut all = world.members().into_iter().filter_map(of_node);
    all.find(|(_, underway)| underway.iter().any(|(_, count)| *count > 0))
}

/// Checks that no session is stalled when all clients have their replies and are still connected.
fn check_stalls(world: &mut World) {
    let is_stalled = |world: &World, node| {
        let pending = world.node(node).map(Node::pending_work);
        let mut pending = pending.into_iter().flatten();
        pending.any(|(what, count)| what == "waits" && count > 0)
    };
    let holder = |world: &World| world.nodes().find(|&node| is_stalled(world, node));
    world.run_within(OUTCOMES, |world| holder(world).is_none());
    if let Some(node) = holder(world) {
        panic!("node {node}: a session is stalled although no client waits");
    }
}

/// Checks that nothing is leaked: no sockets, no pending commands of disconnected clients, and no plaintext in
/// encrypted files.
fn check_leaks(world: &mut World, deaths: usize) {
    world.stop_balancer();
    world.close_request_clients();
    world.run_for(Duration::from_secs(2));
    world.run_within(OUTCOMES, |world| pending_work(world).is_none());
    if let Some((node, what)) = pending_work(world) {
        panic!("node {node}: pending work without a client: {what:?}");
    }
    let nodes = world.nodes().count();
    for node in world.members() {
        let sockets = world.sockets(node);
        // A listener, one link to and one from each node including itself, and the links of nodes that disappeared,
        // since this network has no keepalive.
        if sockets > 1 + 2 * nodes + 2 * deaths {
            let list = world.request(node, "CLIENT LIST TYPE replica");
            panic!("node {node} has {sockets} sockets open: {list}");
        }
        if !world.plan().is_encrypted {
            continue;
        }
        for (name, bytes) in world.files(node) {
            let plain = memchr::memmem::find(&bytes, CANARY.as_bytes());
            assert!(plain.is_none(), "node {node}: {name} contains plaintext");
            if let Some((one, other)) = nonces::find_reuse(&bytes) {
                panic!("node {node}: {name}: the records at {one} and {other} have the same nonce");
            }
        }
    }
}
