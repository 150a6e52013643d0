//! The clients of `--search`: they change hashes and JSON documents, define indexes, and query them.
//!
//! ```text
//!   JSON.MSET ─ RENAME ─ FT.SEARCH ─ MULTI  JSON.NUMINCRBY  FT.AGGREGATE  EXEC ─ FT.ALTER ─ EVAL ─ …
//! ```
//!
//! Each client has a [group] of keys with an index of its own, and pipelines units of [commands] on them. As in
//! [`order`](super::order), each reply follows from the earlier ones. Two *shared* indexes have the hashes and the
//! documents of all groups, so each query of these also checks what it finds of the other clients. In half of the
//! seeds, one client has two databases of its own, which it flushes and swaps.

mod commands;
mod group;
mod model;
pub mod replicas;
mod replies;

use std::collections::VecDeque;

use fastrand::Rng;
use marline::config::DATABASES;

use super::history::is_rejection;
use super::swarm::Swarm;
use super::world::connection::Format;
use super::world::troubles::Trouble;
use super::world::{Client, Entrance, World};
use commands::{Command, Form, Names, Query, Unit};
use group::{Group, Outcome, Rules, Sighting};

const CLIENTS: usize = 6;
/// The last two clients only query, one shared index each.
const WRITERS: usize = CLIENTS - 2;
const PIPELINE_MAX: usize = 6;
/// Interval of [`replicas::check_indexes`], in nanoseconds.
const CHECK_NS: u64 = 2_000_000_000;
/// The shortest pause of a client, in nanoseconds.
const PAUSE_NS_MIN: u64 = 10_000_000;

/// A line without a reply.
enum Sent {
    Select,
    /// If it is rejected, the following commands run one by one.
    Multi,
    Queued,
    Unit(Unit),
}

/// A client. It keeps its entrance, so that no write may arrive after its next reply.
struct Session {
    entrance: Entrance,
    format: Format,
    group: usize,
    conn: Option<Client>,
    pending: VecDeque<Sent>,
    /// When the last pipeline was sent.
    sent_at: u64,
}

/// The clients, and all groups so far.
pub struct Documents {
    rng: Rng,
    rules: Rules,
    has_expiry: bool,
    pause_ns: u64,
    /// Each client, and when it sends its next pipeline.
    clients: [(Option<Session>, u64); CLIENTS],
    groups: Vec<Group>,
    /// Databases for the first client.
    free_databases: Vec<u8>,
    check_at: u64,
    /// Queries that have returned documents.
    pub queries: u64,
}

impl Documents {
    pub fn new(swarm: &Swarm) -> Documents {
        let mut rng = Rng::with_seed(swarm.plan.seed.rotate_left(44));
        let flushes = rng.bool();
        let is_free = |db: &u8| flushes && *db != swarm.plan.db;
        Documents {
            has_expiry: rng.u8(..3) > 0,
            rng,
            rules: Rules {
                losses: swarm.losses,
                clocks_agree: swarm.clocks_agree(),
            },
            pause_ns: swarm.pipeline_pause_ms * 1_000_000,
            clients: Default::default(),
            groups: Vec::new(),
            free_databases: (0..DATABASES).filter(is_free).collect(),
            check_at: 0,
            queries: 0,
        }
    }

    /// Checks the replies that have arrived, and sends the pipelines that are due.
    pub fn run(&mut self, world: &mut World) {
        self.receive_all(world);
        let now = world.net.now();
        for at in 0..CLIENTS {
            let (session, next_at) = &mut self.clients[at];
            if *next_at > now || session.as_ref().is_some_and(|it| !it.pending.is_empty()) {
                continue;
            }
            let must_leave = |it: &mut Session| {
                let (group, down) = (&self.groups[it.group], Trouble::Down(it.entrance.machine()));
                group.is_unpredictable
                    || world.troubles.any_since(group.created_at, |it| it == down)
                    || self.rng.u8(..50) == 0
            };
            if let Some(mut old) = session.take_if(must_leave) {
                self.disconnect(world, &mut old);
            }
            let session = self.clients[at].0.take();
            if let Some(mut session) = session.or_else(|| self.create(world, at)) {
                self.send(world, &mut session, at < WRITERS);
                self.clients[at].0 = Some(session);
            }
        }
        replicas::check_leaders(world);
        if self.check_at <= now {
            self.check_at = now + CHECK_NS;
            replicas::check_indexes(world);
        }
    }

    fn create(&mut self, world: &World, client: usize) -> Option<Session> {
        let (entrance, free) = (world.any_entrance()?, &mut self.free_databases);
        let names = Names {
            group: self.groups.len(),
            is_json: if client == 0 {
                self.rng.bool()
            } else {
                client % 2 == 1
            },
            has_tag: self.rng.u8(..4) == 0,
            has_expiry: self.has_expiry,
            databases: (client == 0 && free.len() >= 2)
                .then(|| [(); 2].map(|()| free.pop().unwrap())),
        };
        self.groups
            .push(Group::new(self.rules, names, entrance, world.net.now()));
        Some(Session {
            entrance,
            format: [Format::Resp2, Format::Resp3, Format::Line][self.rng.usize(..5) / 2],
            group: names.group,
            conn: None,
            pending: VecDeque::new(),
            sent_at: 0,
        })
    }

    /// Sends a random pipeline, or connects.
    fn send(&mut self, world: &mut World, session: &mut Session, writes: bool) {
        let group = &self.groups[session.group];
        let Some(conn) = session.conn else {
            let conn = *session
                .conn
                .insert(world.open(session.entrance, session.format));
            let db = group.names.databases.map_or(world.plan().db, |it| it[0]);
            session.pending.push_back(Sent::Select);
            return world.send(conn, &format!("SELECT {db}"));
        };
        let mut units = Vec::from_iter(
            group
                .may_lack_shared_index()
                .then(|| Unit::alone(Command::CreateShared)),
        );
        if writes && !group.is_in_doubt() {
            let count = self.rng.usize(1..=PIPELINE_MAX);
            units.extend((0..count).map(|_| Unit::draw(&mut self.rng, group.names)));
        } else {
            let query = [Query::Scored, Query::Loaded][self.rng.usize(..2)];
            units.push(Unit::alone(Command::Query(query)));
        }
        let texts = Vec::from_iter(units.iter().map(|it| it.text(group.names)));
        for unit in units {
            if unit.form == Form::Transaction {
                session.pending.push_back(Sent::Multi);
                session
                    .pending
                    .extend(unit.commands.iter().map(|_| Sent::Queued));
            }
            session.pending.push_back(Sent::Unit(unit));
        }
        session.sent_at = world.net.now();
        world.send(conn, &texts.join("\n"));
    }

    /// Checks the replies that have arrived. Returns true if no client waits for one.
    pub fn receive_all(&mut self, world: &mut World) -> bool {
        let mut busy = Vec::new();
        for at in 0..CLIENTS {
            let Some(mut session) = self.clients[at].0.take() else {
                continue;
            };
            let was_waiting = !session.pending.is_empty();
            self.receive(world, &mut session);
            if !session.pending.is_empty() {
                busy.push(session.group);
            } else if was_waiting {
                let most = [PAUSE_NS_MIN, self.pause_ns][usize::from(self.rng.u8(..4) > 0)];
                self.clients[at].1 = world.net.now() + PAUSE_NS_MIN + self.rng.u64(..most);
            }
            self.clients[at].0 = Some(session);
        }
        let idle = self
            .groups
            .iter_mut()
            .filter(|it| !busy.contains(&it.names.group));
        idle.for_each(|it| it.check_sightings(world));
        busy.is_empty()
    }

    fn receive(&mut self, world: &mut World, session: &mut Session) {
        let Some(conn) = session.conn else { return };
        while let Some(reply) = world.line(conn) {
            match session
                .pending
                .pop_front()
                .expect("the contract counts replies")
            {
                Sent::Unit(unit) => self.on_reply(world, session, unit, &reply),
                _ if reply == "OK" || reply == "QUEUED" => {}
                _ if !is_rejection(&reply) => panic!("unexpected reply: {reply}"),
                Sent::Queued => {}
                sent => {
                    self.groups[session.group].is_unpredictable |= matches!(sent, Sent::Multi);
                    return self.disconnect(world, session);
                }
            }
        }
        if world.is_closed(conn) || world.has_lost_entrance(conn) {
            self.disconnect(world, session);
        }
    }

    fn on_reply(&mut self, world: &World, session: &Session, unit: Unit, reply: &str) {
        let (names, sent_at) = (self.groups[session.group].names, session.sent_at);
        // The scores of a unit across shards have the statistics of its first run.
        let may_count_expired =
            self.has_expiry && world.plan().has_loans && unit.form != Form::Alone;
        let outcome = match reply {
            _ if is_rejection(reply) => Outcome::Rejected,
            _ if reply.starts_with("-SEARCH_TIMEOUT The shards have not answered") => {
                assert!(
                    unit.form != Form::Alone && world.troubles.any_since(sent_at, |_| true),
                    "an error without a cause, for {unit:?}: {reply}"
                );
                Outcome::Rejected
            }
            _ if reply.starts_with("-UNKNOWN") => Outcome::Unknown,
            _ => {
                let parts = replies::split(reply, &unit);
                let results =
                    unit.commands
                        .iter()
                        .zip(parts)
                        .map(|(command, words)| match *command {
                            Command::Query(query) if !words[0].starts_with('-') => {
                                let rows = replies::rows(query, &words);
                                if query == Query::Scored && !may_count_expired {
                                    replies::check_scores(&rows);
                                }
                                self.queries += u64::from(!rows.is_empty());
                                if query.is_shared() && names.databases.is_none() {
                                    let is_atomic = unit.form != Form::Alone;
                                    self.add_sightings(
                                        world,
                                        (names.is_json, is_atomic),
                                        sent_at,
                                        &rows,
                                        Some(names.group),
                                    );
                                }
                                replies::result(query, names, &words, &rows)
                            }
                            _ => words.join(" "),
                        });
                Outcome::Done(results.collect())
            }
        };
        self.groups[session.group].advance(world, unit, sent_at, outcome);
    }

    /// Passes the rows of a shared index to its groups, except the `own` one.
    fn add_sightings(
        &mut self,
        world: &World,
        (is_json, is_atomic): (bool, bool),
        sent_at: u64,
        rows: &[replies::Row],
        own: Option<usize>,
    ) {
        for Group {
            names, sightings, ..
        } in &mut self.groups
        {
            if names.is_json == is_json && names.databases.is_none() && Some(names.group) != own {
                sightings.push(Sighting {
                    span: (sent_at, world.net.now()),
                    is_atomic: is_atomic || names.has_tag || !world.plan().has_loans,
                    found: replies::of_group(*names, rows),
                });
            }
        }
    }

    /// Closes a connection. The outcome of its units without a reply is unknown.
    fn disconnect(&mut self, world: &mut World, session: &mut Session) {
        for sent in session.pending.drain(..) {
            if let Sent::Unit(unit) = sent {
                self.groups[session.group].advance(world, unit, session.sent_at, Outcome::Unknown);
            }
        }
        session
            .conn
            .take()
            .into_iter()
            .for_each(|it| world.close(it));
    }

    /// Disconnects all clients.
    pub fn disconnect_all(&mut self, world: &mut World) {
        for at in 0..CLIENTS {
            if let Some(mut session) = self.clients[at].0.take() {
                self.disconnect(world, &mut session);
            }
        }
    }

    /// Checks all groups through each node, and all replicas, when all faults have ended.
    pub fn check(&mut self, world: &mut World) {
        for is_json in [false, true] {
            let names = Names {
                is_json,
                ..Names::default()
            };
            // A power failure may have lost the index.
            world.request(
                world.members()[0],
                &Unit::alone(Command::CreateShared).text(names),
            );
            for node in world.members() {
                let (unit, sent_at) = (Unit::alone(Command::Query(Query::Scored)), world.net.now());
                let reply = world.request(node, &unit.text(names));
                assert!(reply.starts_with('*'), "a query at the end: {reply}");
                let rows = replies::rows(Query::Scored, &replies::split(&reply, &unit)[0]);
                replies::check_scores(&rows);
                self.add_sightings(world, (is_json, false), sent_at, &rows, None);
            }
        }
        self.groups
            .iter_mut()
            .for_each(|it| it.check_sightings(world));
        world.wait_until_replicas_are_equal();
        replicas::check_indexes(world);
        replicas::check_definitions(world);
        replicas::check_graphs(world);
    }
}
