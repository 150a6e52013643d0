//! Clients whose replies show whether their units take effect exactly once, in order, and never late.
//!
//! ```text
//!   SET value 1000 ─ DEL jobs ─ BLMOVE jobs active ─ MULTI … EXEC ─ EVAL ─ MGET ─ … ─ QUIT or half-close
//! ```
//!
//! Each client has keys of its own, in up to three [groups](group) on random shards, and pipelines [commands] on them.
//! So every reply follows from the earlier ones. A unit with an unknown outcome doubles the possible states, and later
//! replies reduce them again. After an error or a disconnect, the client continues with the same keys through the same
//! node or balancer: a write that arrives late contradicts a later reply. If that process has died, the client takes
//! new keys, and the old ones are checked at the end.
//!
//! If a group is scattered over the shards, half of the pipelines consist mostly of units with several keys.
//! A third of those through the balancer have only simple writes, which may take its shared connections.
//! In some seeds, one client has two databases of its own, and sends FLUSHDB and SWAPDB too.

mod commands;
mod group;
pub mod imitations;

use std::collections::VecDeque;
use std::time::Duration;

use fastrand::Rng;
use marline::config::DATABASES;

use super::history::is_rejection;
use super::swarm::{Losses, Swarm};
use super::world::connection::Format;
use super::world::contract::announces_disconnect;
use super::world::troubles::Trouble;
use super::world::{Client, Entrance, World};
use commands::{Command, NIL, State};
use group::{Effect, Group};

pub const CLIENTS: usize = 4;
/// Most units in a third of all pipelines. After a disconnect, longer ones may leave too many possible states.
const SHORT_PIPELINE: usize = 10;
/// After this empty tag, the keys of a group are hashed as a whole.
const SCATTERED: &str = "{}";
/// Possible states of a group above which its client takes new keys.
const STATES_MAX: usize = 500;
/// The shortest pause of a client that was disconnected, in nanoseconds.
const RECONNECT_NS: u64 = 10_000_000;
/// Timeout of a read at the end.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A line without a reply.
#[derive(Debug, Clone, Copy)]
enum Sent {
    /// A unit on the group with this index, or on all, and when it was sent.
    Unit(Option<usize>, Command, u64),
    /// MULTI or SELECT: if it is rejected, the following commands have another meaning.
    Prefix,
    /// A command in MULTI, or QUIT.
    Other,
}

/// A client and its keys.
struct Session {
    entrance: Entrance,
    format: Format,
    created_at: u64,
    groups: Vec<Group>,
    /// Its own databases, if it has any.
    databases: Option<[u8; 2]>,
    conn: Option<Client>,
    pending: VecDeque<Sent>,
    /// Whether it has sent its last command on this connection.
    has_ended: bool,
    /// Whether its keys may change in ways that the model lacks.
    is_unpredictable: bool,
    /// Whether FLUSHDB or SWAPDB may still arrive.
    may_flush_late: bool,
}

/// The clients.
pub struct Order {
    rng: Rng,
    losses: Losses,
    pipeline_max: usize,
    pause_ns: u64,
    /// Each client, and when it sends its next pipeline.
    clients: [(Option<Session>, u64); CLIENTS],
    /// Databases for the first client.
    free_databases: Vec<u8>,
    /// Groups that no client uses any more.
    abandoned: Vec<Group>,
    /// Numbers for tags and values.
    last_tag: u64,
    last_value: i64,
    /// Units that were executed and checked.
    pub checked: u64,
}

impl Session {
    /// Processes the replies that have arrived, and the end of the connection. Returns the number of executed units.
    fn receive(&mut self, world: &mut World, losses: Losses) -> u64 {
        let (Some(conn), mut executed) = (self.conn, 0) else {
            return 0;
        };
        while let Some(reply) = world.line(conn) {
            match self
                .pending
                .pop_front()
                .expect("the contract counts replies")
            {
                Sent::Unit(group, command, sent_at) => {
                    // As after any disconnect, the node puts back what BLPOP has removed, at any later time.
                    self.is_unpredictable |=
                        matches!(command, Command::Pop(_)) && announces_disconnect(&reply);
                    let effect = effect(world, command, sent_at, &reply);
                    executed += u64::from(matches!(effect, Effect::Done(_)));
                    self.advance(world, losses, group, (command, sent_at), effect);
                }
                Sent::Prefix if reply != "OK" => {
                    assert!(is_rejection(&reply), "unexpected reply: {reply}");
                    (self.is_unpredictable, self.may_flush_late) = (true, true);
                    self.disconnect(world, losses);
                    return executed;
                }
                Sent::Prefix | Sent::Other => assert!(
                    reply == "OK" || reply == "QUEUED" || is_rejection(&reply),
                    "unexpected reply: {reply}"
                ),
            }
        }
        if world.is_closed(conn) || world.has_lost_entrance(conn) {
            self.is_unpredictable |= world.was_refused(conn);
            self.disconnect(world, losses);
        }
        executed
    }

    fn advance(
        &mut self,
        world: &World,
        losses: Losses,
        group: Option<usize>,
        unit: (Command, u64),
        effect: Effect,
    ) {
        self.may_flush_late |= matches!(
            (unit.0, effect),
            (Command::Flush | Command::Swap, Effect::Unknown)
        );
        for (at, each) in self.groups.iter_mut().enumerate() {
            self.is_unpredictable |= each.states.len() > STATES_MAX;
            let effect = match (unit.0, effect) {
                _ if self.is_unpredictable || group.is_some_and(|it| it != at) => continue,
                (Command::GetAll, Effect::Done(values)) => Effect::Done([values[at], 0, 0]),
                _ => effect,
            };
            each.advance(world, losses, unit, effect);
        }
    }

    /// Closes the connection. The outcome of the units without a reply is unknown.
    fn disconnect(&mut self, world: &mut World, losses: Losses) {
        while let Some(sent) = self.pending.pop_front() {
            if let Sent::Unit(group, command, sent_at) = sent {
                // A node puts back what BLPOP has removed for a client that has left, at any later time.
                self.is_unpredictable |= matches!(command, Command::Pop(_));
                self.advance(world, losses, group, (command, sent_at), Effect::Unknown);
            }
        }
        self.conn
            .take()
            .into_iter()
            .for_each(|conn| world.close(conn));
        self.has_ended = false;
    }

    /// Whether the client can continue with its keys.
    fn can_continue(&self, world: &World) -> bool {
        let down = Trouble::Down(self.entrance.machine());
        !self.is_unpredictable && !world.troubles.any_since(self.created_at, |it| it == down)
    }

    /// The command that is sent in place of one that was drawn, if the model does not hold for that one.
    fn adapted(&self, group: Option<usize>, command: Command) -> Command {
        let is_scattered = group.is_some_and(|it| self.groups[it].is_scattered());
        match command {
            // DEL of keys in several shards runs in parts.
            Command::ClearBoth if is_scattered => Command::Clear,
            command => command,
        }
    }

    /// Notes the lines of a unit that is sent at the time `now`.
    fn expect(&mut self, group: Option<usize>, command: Command, now: u64) {
        if command == Command::Transaction {
            self.pending
                .extend([Sent::Prefix, Sent::Other, Sent::Other, Sent::Other]);
        }
        self.pending.push_back(Sent::Unit(group, command, now));
    }

    /// Appends a unit on all groups to a pipeline.
    fn write_for_all(&self, command: Command, text: &mut String) {
        match (command, self.databases) {
            (Command::Flush, _) => text.push_str("FLUSHDB"),
            (Command::Swap, Some([one, other])) => text.push_str(&format!("SWAPDB {one} {other}")),
            _ => {
                text.push_str("MGET");
                let keys = self.groups.iter().flat_map(|it| [" ", &it.tag, "value"]);
                text.extend(keys);
            }
        }
        text.push('\n');
    }
}

/// What a reply shows about a unit.
fn effect(world: &World, command: Command, sent_at: u64, reply: &str) -> Effect {
    let has_waited = |ms: u64| world.net.now() - sent_at >= ms * 970_000;
    match command {
        Command::Imitation(_) if let Some(result) = imitations::result(reply) => {
            Effect::Done(commands::values(result))
        }
        Command::Imitation(_) if imitations::is_ambiguous(reply) => Effect::Unknown,
        _ if reply.starts_with("-UNKNOWN") => Effect::Unknown,
        _ if is_rejection(reply) => Effect::None,
        // It may have timed out before it has reached a leader.
        Command::Move(ms) | Command::Pop(ms)
            if has_waited(ms) && commands::values(reply)[0] == NIL =>
        {
            Effect::None
        }
        _ => Effect::Done(commands::values(reply)),
    }
}

impl Order {
    pub fn new(swarm: &Swarm) -> Order {
        let is_free = |db: &u8| swarm.flushes && *db != swarm.plan.db;
        Order {
            rng: Rng::with_seed(swarm.plan.seed.rotate_left(12)),
            losses: swarm.losses,
            pipeline_max: swarm.pipeline_max,
            pause_ns: swarm.pipeline_pause_ms * 1_000_000,
            clients: Default::default(),
            free_databases: (1..DATABASES).filter(is_free).collect(),
            abandoned: Vec::new(),
            last_tag: 0,
            last_value: 0,
            checked: 0,
        }
    }

    /// The time of the next pipeline, if no reply arrives before it.
    pub fn next_at(&self) -> u64 {
        let is_idle = |session: &Session| session.pending.is_empty() && !session.has_ended;
        let idle = self
            .clients
            .iter()
            .filter(|(it, _)| it.as_ref().is_none_or(is_idle));
        idle.map(|(_, at)| *at).min().unwrap_or(u64::MAX)
    }

    /// Checks the replies that have arrived. Returns true if no client waits for one.
    pub fn receive_all(&mut self, world: &mut World) -> bool {
        let mut is_idle = true;
        for (session, next_at) in &mut self.clients {
            let Some(session) = session else { continue };
            let was_waiting = !session.pending.is_empty();
            self.checked += session.receive(world, self.losses);
            if was_waiting && session.pending.is_empty() {
                let pause = [RECONNECT_NS, self.pause_ns][usize::from(self.rng.u8(..4) > 0)];
                *next_at = world.net.now() + RECONNECT_NS + self.rng.u64(..pause);
            }
            is_idle &= session.pending.is_empty();
        }
        is_idle
    }

    /// Checks the replies that have arrived, and sends the pipelines that are due.
    pub fn run(&mut self, world: &mut World) {
        self.receive_all(world);
        let now = world.net.now();
        for at in 0..CLIENTS {
            let (session, next_at) = &mut self.clients[at];
            let is_busy = |it: &Session| !it.pending.is_empty() || it.has_ended;
            if *next_at > now || session.as_ref().is_some_and(is_busy) {
                continue;
            }
            *next_at = now + self.pause_ns;
            let moves = self.rng.u8(..24) == 0;
            if let Some(old) = session.take_if(|it| moves || !it.can_continue(world)) {
                self.abandon(world, old);
            }
            let session = self.clients[at].0.take();
            let mut session = session.or_else(|| self.create(world, at));
            if let Some(session) = &mut session {
                self.send(world, session);
            }
            self.clients[at].0 = session;
        }
    }

    fn create(&mut self, world: &World, client: usize) -> Option<Session> {
        let (entrance, now) = (world.any_entrance()?, world.net.now());
        let formats = [Format::Line, Format::Json, Format::Resp2, Format::Resp3];
        let format = formats[[0, 1, 2, 2, 3, 3][self.rng.usize(..6)]];
        let mut groups = Vec::new();
        for _ in 0..self.rng.u8(1..=3) {
            self.last_tag += 1;
            // A power failure may set the shards of a scattered group back to different times.
            let is_scattered =
                world.plan().has_loans && self.losses != Losses::Unsynced && self.rng.u8(..3) == 0;
            let prefix = if is_scattered { SCATTERED } else { "" };
            groups.push(Group::new(
                format!("{prefix}{{order{}}}", self.last_tag),
                (entrance, format),
                now,
            ));
        }
        let free = &mut self.free_databases;
        let has_databases = client == 0 && free.len() >= 2;
        Some(Session {
            entrance,
            format,
            created_at: now,
            groups,
            databases: has_databases.then(|| [(); 2].map(|()| free.pop().unwrap())),
            conn: None,
            pending: VecDeque::new(),
            has_ended: false,
            is_unpredictable: false,
            may_flush_late: false,
        })
    }

    fn abandon(&mut self, world: &mut World, mut session: Session) {
        session.disconnect(world, self.losses);
        match session.databases {
            Some(databases) if !session.may_flush_late => self.free_databases.extend(databases),
            None if !session.is_unpredictable => self.abandoned.extend(session.groups),
            _ => {}
        }
    }

    /// Sends a random pipeline.
    fn send(&mut self, world: &mut World, session: &mut Session) {
        let mut text = String::new();
        let now = world.net.now();
        if session.conn.is_none() {
            session.conn = Some(world.open(session.entrance, session.format));
            if let Some([db, _]) = session.databases {
                text.push_str(&format!("SELECT {db}\n"));
                session.pending.push_back(Sent::Prefix);
            }
        }
        let (quits, half_closes) = match self.rng.u8(..16) {
            0 => (true, false),
            1 => (false, true),
            _ => (false, false),
        };
        let is_certain =
            self.losses == Losses::None && session.groups.iter().all(|it| it.states.len() == 1);
        let half_closes = half_closes && is_certain;
        let mut expected: Vec<State> = session.groups.iter().map(|it| it.states[0]).collect();
        // A blocking command that has to wait would close a half-closed connection.
        let mut may_wait = !half_closes && self.rng.u8(..3) == 0;
        let most = [SHORT_PIPELINE, self.pipeline_max][usize::from(self.rng.u8(..3) > 0)];
        let is_crossing = session.groups.iter().any(Group::is_scattered) && self.rng.bool();
        let is_burst = session.entrance == Entrance::Balancer && self.rng.u8(..3) == 0;
        for _ in 0..self.rng.usize(1..=most) {
            let group = self.rng.usize(..expected.len());
            self.last_value += 1_000;
            let (group, command) = match self.rng.u8(..64) {
                _ if is_burst => (
                    Some(group),
                    Command::draw_write(&mut self.rng, self.last_value),
                ),
                0..4 => (None, Command::GetAll),
                4 if session.databases.is_some() => (None, Command::Flush),
                5 | 6 if session.databases.is_some() => (None, Command::Swap),
                16.. if is_crossing => (
                    Some(group),
                    Command::draw_compound(&mut self.rng, self.last_value),
                ),
                _ => (
                    Some(group),
                    Command::draw(&mut self.rng, expected[group][0], self.last_value, may_wait),
                ),
            };
            let command = session.adapted(group, command);
            match group {
                Some(group) => {
                    let reply = command.apply(&mut expected[group]);
                    may_wait &=
                        reply[0] != NIL || !matches!(command, Command::Move(_) | Command::Pop(_));
                    command.write(&session.groups[group].tag, &mut text);
                }
                None => {
                    expected
                        .iter_mut()
                        .for_each(|state| _ = command.apply(state));
                    session.write_for_all(command, &mut text);
                }
            }
            session.expect(group, command, now);
        }
        if quits {
            text.push_str("QUIT\n");
            session.pending.push_back(Sent::Other);
        }
        let conn = session.conn.unwrap();
        world.send(conn, text.trim_end());
        if half_closes {
            world.half_close(conn);
        }
        session.has_ended = quits || half_closes;
    }

    /// Disconnects all clients.
    pub fn disconnect_all(&mut self, world: &mut World) {
        for at in 0..CLIENTS {
            if let Some(session) = self.clients[at].0.take() {
                self.abandon(world, session);
            }
        }
    }

    /// Checks the keys of all former clients, when all faults have ended.
    pub fn check(&mut self, world: &mut World) {
        let (conn, now) = (world.connect(world.members()[0]), world.net.now());
        let mut text = String::from("PING\n");
        for group in &self.abandoned {
            Command::Snapshot.write(&group.tag, &mut text);
        }
        world.send(conn, text.trim_end());
        assert_eq!(
            world.wait_for_line(conn, READ_TIMEOUT).as_deref(),
            Some("PONG")
        );
        for group in &mut self.abandoned {
            let reply = world.wait_for_line(conn, READ_TIMEOUT);
            let effect = Effect::Done(commands::values(&reply.expect("a reply at the end")));
            group.advance(world, self.losses, (Command::Snapshot, now), effect);
        }
        world.close(conn);
    }
}
