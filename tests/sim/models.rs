//! Workloads for all data types. Each has four clients and its own keys, and a model that checks their replies.
//!
//! | model | keys | invariant |
//! |---|---|---|
//! | [`queue`] | lists | no element is lost or delivered twice, although clients wait for them |
//! | [`members`] | sets | a member is in one set, until one client removes it |
//! | [`priorities`] | sorted set | elements are delivered once, the smallest score first |
//! | [`counters`] | hashes, sorted set | transactions are atomic, and counters never decrease |
//! | [`places`] | all of these | elements that scripts move from type to type are never missing or duplicated |
//! | [`appends`] | lists of several shards | units are strictly serializable |
//! | [`bank`] | numbers of several shards | their sum is constant. A seed with loans also runs this or `appends` |
//! | [`backlog`] | a large tag | a queue has exactly its last jobs. A seed with moves also runs this |
//! | [`streams`] | stream | each entry is new to one consumer, and pending until its XACK |
//!
//! A seed runs one of them, at the same time as the [`workload`](super::workload). Each client sends one command at a
//! time, to any node or the balancer. A command without a reply may be applied once, now or later: the models allow for
//! both.

mod appends;
mod backlog;
pub mod bank;
mod counters;
mod elements;
mod members;
mod places;
mod priorities;
pub mod queue;
mod streams;

use fastrand::Rng;

use super::history::is_rejection;
use super::swarm::{Losses, Swarm};
use super::world::{Client, World};

const CLIENTS: usize = 4;
/// Longest pause of a client, in nanoseconds.
const PAUSE_NS: u64 = 400_000_000;
/// Nanoseconds after which a connection without a reply counts as lost. Blocking commands wait for two seconds at most.
const TIMEOUT_NS: u64 = 8_000_000_000;

/// The outcome of a command.
#[derive(Debug)]
enum Outcome {
    /// The reply, in the format LINE.
    Done(String),
    /// The command was not executed.
    Rejected,
    /// The command may have been executed, or may be executed later.
    Unknown,
}

/// When a command was sent, and when its reply arrived.
#[derive(Debug, Clone, Copy)]
struct Span {
    called_at: u64,
    returned_at: u64,
}

/// The commands of a workload, and the invariants of their replies. Panics if one is violated.
trait Model {
    /// Returns the next command of a client. Several lines are a transaction; its outcome is that of EXEC.
    fn next_command(&mut self, client: usize, rng: &mut Rng) -> String;

    /// Processes the outcome of the last command of a client.
    fn on_outcome(&mut self, client: usize, outcome: Outcome, span: Span);

    /// Checks the data when all faults have ended and the clients are disconnected.
    fn check(&mut self, world: &mut World);
}

#[derive(Default)]
struct ClientState {
    conn: Option<Client>,
    /// When the pending command was sent, and the number of missing replies.
    pending: Option<(u64, usize)>,
    paused_until: u64,
}

/// The model of a seed, and its clients.
pub struct ModelWorkload {
    rng: Rng,
    model: Box<dyn Model>,
    clients: [ClientState; CLIENTS],
    /// Number of replies so far, without errors.
    pub replies: u64,
}

/// The numbers in a reply in the format LINE.
fn numbers(reply: &str) -> Vec<u64> {
    let words = reply.split(' ').filter(|word| !word.starts_with('*'));
    words.filter_map(|word| word.parse().ok()).collect()
}

impl ModelWorkload {
    pub fn draw(swarm: &Swarm) -> ModelWorkload {
        let mut rng = Rng::with_seed(swarm.plan.seed.rotate_left(8));
        let model: Box<dyn Model> = match rng.u8(..6) {
            // The only one that holds if the last writes are lost.
            _ if swarm.losses == Losses::Unsynced => Box::new(places::Places),
            0 => Box::new(queue::Queue::default()),
            1 => Box::new(members::Members::default()),
            2 => Box::new(priorities::Priorities::default()),
            3 => Box::new(counters::Counters::default()),
            4 => Box::new(places::Places),
            _ => Box::new(streams::Streams::new(swarm.clocks_agree())),
        };
        ModelWorkload::new(rng, model)
    }

    /// The model of units across shards.
    pub fn across_shards(swarm: &Swarm) -> ModelWorkload {
        ModelWorkload::new(
            Rng::with_seed(swarm.plan.seed.rotate_left(28)),
            match swarm.has_bank() {
                true => Box::new(bank::Bank::default()),
                false => Box::new(appends::Appends::default()),
            },
        )
    }

    /// The model of a large tag that moves.
    pub fn large_tag(swarm: &Swarm) -> ModelWorkload {
        let rng = Rng::with_seed(swarm.plan.seed.rotate_left(36));
        ModelWorkload::new(rng, Box::new(backlog::Backlog::default()))
    }

    fn new(rng: Rng, model: Box<dyn Model>) -> ModelWorkload {
        ModelWorkload {
            rng,
            model,
            clients: Default::default(),
            replies: 0,
        }
    }

    /// Processes replies and sends the commands that are due.
    pub fn run(&mut self, world: &mut World) {
        for at in 0..CLIENTS {
            self.receive(world, at);
            let client = &self.clients[at];
            if client.pending.is_none()
                && client.paused_until <= world.net.now()
                && let Some(conn) = self.connect(world, at)
            {
                let text = self.model.next_command(at, &mut self.rng);
                self.clients[at].pending = Some((world.net.now(), text.lines().count()));
                world.send(conn, &text);
            }
        }
    }

    /// Returns the connection of a client, or a new one to any running node or the balancer.
    fn connect(&mut self, world: &mut World, at: usize) -> Option<Client> {
        let conn = &mut self.clients[at].conn;
        if conn.is_none_or(|conn| world.is_closed(conn)) {
            conn.take().into_iter().for_each(|conn| world.close(conn));
            *conn = world.open_any();
        }
        *conn
    }

    /// Processes the replies to the pending command of a client.
    fn receive(&mut self, world: &mut World, at: usize) {
        let client = &mut self.clients[at];
        let (Some(conn), Some((called_at, mut missing))) = (client.conn, client.pending) else {
            return;
        };
        let mut last = None;
        while missing > 0
            && let Some(reply) = world.line(conn)
        {
            (missing, last) = (missing - 1, Some(reply));
        }
        client.pending = Some((called_at, missing));
        let is_late = world.net.now() - called_at >= TIMEOUT_NS;
        let outcome = match last.filter(|_| missing == 0) {
            Some(reply) if is_rejection(&reply) => Outcome::Rejected,
            Some(reply) if reply.starts_with("-UNKNOWN") => Outcome::Unknown,
            // The only error that a command of a model may have.
            Some(reply) if reply.starts_with('-') && !reply.starts_with("-BUSYGROUP") => {
                panic!("unexpected error: {reply}")
            }
            Some(reply) => {
                self.replies += 1;
                Outcome::Done(reply)
            }
            None if is_late || world.is_closed(conn) => {
                world.close(conn);
                client.conn = None;
                Outcome::Unknown
            }
            None => return,
        };
        client.paused_until = world.net.now() + self.rng.u64(..PAUSE_NS);
        self.finish(world, at, outcome);
    }

    /// Passes the outcome of the pending command of a client, if there is one, to the model.
    fn finish(&mut self, world: &World, at: usize, outcome: Outcome) {
        if let Some((called_at, _)) = self.clients[at].pending.take() {
            let returned_at = world.net.now();
            let span = Span {
                called_at,
                returned_at,
            };
            self.model.on_outcome(at, outcome, span);
        }
    }

    /// Disconnects all clients. The outcome of their pending commands is unknown.
    pub fn disconnect_all(&mut self, world: &mut World) {
        for at in 0..CLIENTS {
            self.receive(world, at);
            self.finish(world, at, Outcome::Unknown);
            if let Some(conn) = self.clients[at].conn.take() {
                world.close(conn);
            }
        }
    }

    /// Checks the data when all faults have ended and the clients are disconnected.
    pub fn check(&mut self, world: &mut World) {
        self.model.check(world);
    }
}
