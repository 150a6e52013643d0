//! The workload: the commands of all clients, and checks of the replies.
//!
//! | commands | check |
//! |---|---|
//! | `SET GET INCR DEL MGET`, a script for INCR | linearizable for each key, in the order of each client |
//! | `SET GET MGET` of two of these keys | the same, with another checker |
//! | `SET key value PX time`, read later | exists until its time and no longer (if most clocks agree) |
//! | `MSET` or a transaction, `MGET` of two keys of a shard | the values are always equal |
//! | `INCR`, `PEXPIRE`, `SET … PX` of keys that expire soon, `DEL` of two | replicas stay equal |
//! | `WATCH`, `GET`, `MULTI`, `SET` incremented, `EXEC` | no number is written twice, also after `READONLY` |
//! | `RENAME`, `COPY`, `BITOP`, `MSETNX` of keys with pending changes | they are unlocked after all have replies |
//! | `SCAN`, continued by any client on any node | returns each [permanent key](super::scan) exactly once |
//!
//! A client sends some commands at once, waits for all replies, and then pauses.

pub mod roles;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use fastrand::Rng;

use super::history::{Call, Op, Response, check, is_rejection};
use super::scan::Scan;
use super::several_keys;
use super::swarm::Swarm;
use super::world::connection::Format;
use super::world::{Client, Entrance, World};
use super::zones;
use roles::Role;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "r", "s"];
/// Keys from this index on are only set and read, so that [`zones`] can check them too.
const REGISTERS: usize = 4;
const PAIRS: [&str; 2] = ["p", "q"];
/// Expiring counters for each pair.
const COUNTERS: usize = 6;
/// Time between two commands of a slow pipeline, in nanoseconds.
const SLOW_PIPELINE_NS: Range<u64> = 5_000_000..150_000_000;
/// Tolerance for expiry times: nodes learn the time from each other, over slow links.
const EXPIRY_NS: u64 = 1_000_000_000;
/// INCR as a script.
const INCREMENT: &str =
    "local n = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], n) return n";
/// Prefix of the values of expiring keys. Encrypted disks must not contain it.
pub const CANARY: &str = "canary-of-marline";

/// A command, as far as the check of its reply needs it.
#[derive(Debug, Clone)]
enum Request {
    Call(usize, Call),
    Many(Vec<usize>),
    SetExpiring(usize),
    GetExpiring(usize),
    /// `WATCH w`.
    Watch,
    /// A command on both keys of a pair.
    Pair(usize, Call),
    /// Any reply is valid; the replicas are compared instead.
    Any,
    /// `GET w` after `WATCH w`: the number to increment.
    GetWatched,
    /// The only valid reply, unless the command is rejected.
    Plain(&'static str),
    Exec(i64),
    Scan,
}

/// A command without a reply.
struct Sent {
    request: Request,
    at: u64,
}

#[derive(Default)]
struct ClientState {
    role: Role,
    conn: Option<Client>,
    pending: VecDeque<Sent>,
    paused_until: u64,
    /// Whether WATCH succeeded. If it was rejected, the client must not increment request it reads.
    watches: bool,
    /// The rest of a slow pipeline: the number of commands, the time of the next one, and the key if all are for one.
    more: (u64, u64, Option<usize>),
}

/// A key with an expiry.
struct Expiring {
    called_at: u64,
    /// When the SET was acknowledged.
    returned_at: Option<u64>,
    ttl_ns: u64,
}

/// Numbers of commands by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub ok: u64,
    /// Keys for which the linearizability check was given up.
    pub undecided: u64,
    pub rejected: u64,
    pub unknown: u64,
}

/// The state of all clients, and the history to check.
pub struct Workload {
    rng: Rng,
    pause_ms: u64,
    /// How long a client waits for a reply before it disconnects.
    timeout_ns: u64,
    clocks_agree: bool,
    /// Whether keys with an expiry may be evicted before it.
    evicts: bool,
    /// Whether the cluster has one shard: then the keys of a pair are in different slots.
    has_one_shard: bool,
    clients: Vec<ClientState>,
    history: BTreeMap<usize, Vec<Op>>,
    next_value: i64,
    expiring: Vec<Expiring>,
    written: BTreeSet<i64>,
    /// All known values of `w`, which only increases: time of the call, time of the reply, value.
    known_values: Vec<(u64, u64, i64)>,
    scan: Scan,
    pub counts: Counts,
}

impl Workload {
    pub fn new(swarm: &Swarm, clients: usize) -> Workload {
        let state = |nth: usize| ClientState {
            role: swarm.mix.role(nth),
            ..ClientState::default()
        };
        Workload {
            rng: Rng::with_seed(!swarm.plan.seed),
            pause_ms: swarm.pause_ms,
            timeout_ns: swarm.timeout_ms * 1_000_000,
            clocks_agree: swarm.clocks_agree(),
            evicts: swarm.plan.eviction != "noeviction",
            has_one_shard: swarm.plan.shards == 1 && !swarm.plan.has_moves,
            clients: (0..clients).map(state).collect(),
            history: BTreeMap::new(),
            next_value: 0,
            expiring: Vec::new(),
            written: BTreeSet::new(),
            known_values: Vec::new(),
            scan: Scan::default(),
            counts: Counts::default(),
        }
    }

    /// The time of the next action, if no reply arrives before it.
    pub fn next_at(&self) -> u64 {
        let next = |state: &ClientState| {
            let times_out = state.pending.front().map(|it| it.at + self.timeout_ns);
            let sends = match state.more {
                (0, ..) => state.pending.is_empty().then_some(state.paused_until),
                (_, at, _) => Some(at),
            };
            times_out.into_iter().chain(sends).min().unwrap_or(u64::MAX)
        };
        self.clients.iter().map(next).min().unwrap_or(u64::MAX)
    }

    /// Processes replies and sends the commands that are due.
    pub fn run(&mut self, world: &mut World) {
        for client in 0..self.clients.len() {
            self.receive(world, client);
            let (state, now) = (&self.clients[client], world.net.now());
            match state.more {
                (0, ..) if state.pending.is_empty() && state.paused_until <= now => {
                    self.start_commands(world, client);
                }
                (count, at, only) if count > 0 && at <= now => {
                    self.send_commands(world, client, 1, only);
                    self.send_later(world, client, count - 1, only);
                }
                _ => {}
            }
        }
    }

    /// Processes replies. Returns true if no client waits for one.
    pub fn receive_all(&mut self, world: &mut World) -> bool {
        (0..self.clients.len()).for_each(|client| self.receive(world, client));
        self.clients.iter().all(|state| state.pending.is_empty())
    }

    /// Disconnects all clients.
    pub fn disconnect_all(&mut self, world: &mut World) {
        (0..self.clients.len()).for_each(|client| self.disconnect(world, client));
    }

    fn start_commands(&mut self, world: &mut World, client: usize) {
        let role = self.clients[client].role;
        match self.clients[client].conn {
            Some(conn) if !world.is_closed(conn) && !role.changes_node(&mut self.rng) => {}
            before => {
                before.into_iter().for_each(|conn| world.close(conn));
                self.connect(world, client);
            }
        }
        let count = role.counts()[self.rng.usize(..5)];
        let is_of_one = matches!(role, Role::Burster | Role::Writer) || self.rng.bool();
        let only = is_of_one.then(|| self.rng.usize(..KEYS.len()));
        let at_once = match role {
            Role::Burster if self.rng.bool() => 1,
            _ => count,
        };
        self.send_commands(world, client, at_once, only);
        self.send_later(world, client, count - at_once, only);
    }

    /// Connects a client to the balancer or to any node, which may be down or no member.
    fn connect(&mut self, world: &mut World, client: usize) {
        let entrance = match world.has_balancer() && self.rng.u8(..4) == 0 {
            true => Entrance::Balancer,
            false => Entrance::Node(self.rng.usize(world.nodes())),
        };
        let conn = world.open(entrance, [Format::Line, Format::Resp2][self.rng.usize(..2)]);
        let state = &mut self.clients[client];
        (state.conn, state.watches) = (Some(conn), false);
        if state.role == Role::Watcher && !world.plan().is_standalone {
            world.send(conn, "READONLY");
            let (request, at) = (Request::Plain("OK"), world.net.now());
            state.pending.push_back(Sent { request, at });
        }
    }

    /// Schedules the rest of the commands as a slow pipeline.
    fn send_later(&mut self, world: &World, client: usize, count: u64, only: Option<usize>) {
        let at = world.net.now() + self.rng.u64(SLOW_PIPELINE_NS);
        self.clients[client].more = (count, at, only);
    }

    /// Sends `count` commands.
    fn send_commands(&mut self, world: &mut World, client: usize, count: u64, only: Option<usize>) {
        let state = &self.clients[client];
        let (Some(conn), role) = (state.conn, state.role) else {
            return;
        };
        let mut watches = !state.pending.is_empty() && role != Role::Watcher;
        let mut pipeline = Vec::new();
        for nth in 0..count {
            // One nanosecond apart, to keep the order in the history.
            let at = world.net.now() + nth;
            let commands = match self.next_commands(world, role, only) {
                // EXEC ends all watches of a client, so there is one transaction at a time.
                commands if commands.len() > 1 && std::mem::replace(&mut watches, true) => continue,
                commands => commands,
            };
            for (text, request) in commands {
                pipeline.push(text);
                self.clients[client].pending.push_back(Sent { request, at });
            }
        }
        // In one write, or in one for each command.
        match self.rng.u8(..4) {
            0 => pipeline.iter().for_each(|text| world.send(conn, text)),
            _ if pipeline.is_empty() => {}
            _ => world.send(conn, &pipeline.join("\n")),
        }
    }

    /// Returns random commands, on one key only if `only` is set.
    fn next_commands(
        &mut self,
        world: &World,
        role: Role,
        only: Option<usize>,
    ) -> Vec<(String, Request)> {
        let key = only.unwrap_or_else(|| self.rng.usize(..KEYS.len()));
        let name = KEYS[key];
        let (text, request) = match role.topic(&mut self.rng) {
            0..=4 => {
                self.next_value += 1_000;
                let value = self.next_value;
                (
                    format!("SET {name} {value}"),
                    Request::Call(key, Call::Set(value)),
                )
            }
            drawn @ 5..=13 if drawn < 10 || key >= REGISTERS => {
                (format!("GET {name}"), Request::Call(key, Call::Get))
            }
            // Every third one is a script that reads and then writes.
            10..=12 if self.next_value % 3_000 == 0 => {
                let text = format!("EVAL \"{INCREMENT}\" 1 {name}");
                (text, Request::Call(key, Call::Incr))
            }
            10..=12 => (format!("INCR {name}"), Request::Call(key, Call::Incr)),
            13 => (format!("DEL {name}"), Request::Call(key, Call::Del)),
            14 => (
                format!("MGET {}", KEYS.join(" ")),
                Request::Many((0..KEYS.len()).collect()),
            ),
            15 => {
                let (number, ms) = (self.expiring.len(), self.rng.u64(200..4_000));
                self.expiring.push(Expiring {
                    called_at: world.net.now(),
                    returned_at: None,
                    ttl_ns: ms * 1_000_000,
                });
                let text = format!("SET e{number} {CANARY}-{number} PX {ms}");
                (text, Request::SetExpiring(number))
            }
            16 if !self.expiring.is_empty() => {
                let latest = self.expiring.len().saturating_sub(6);
                let number = self.rng.usize(latest..self.expiring.len());
                (format!("GET e{number}"), Request::GetExpiring(number))
            }
            17 => {
                let (nth, value) = (self.rng.usize(..2), self.rng.u32(..));
                let (pair, set) = (self.pair(nth), Call::Set(pair_value(value.into())));
                if self.rng.bool() {
                    return vec![
                        ("MULTI".to_owned(), Request::Plain("OK")),
                        (format!("SET {pair}1 {value}"), Request::Plain("QUEUED")),
                        (format!("SET {pair}2 {value}"), Request::Plain("QUEUED")),
                        ("EXEC".to_owned(), Request::Pair(nth, set)),
                    ];
                }
                let text = format!("MSET {pair}1 {value} {pair}2 {value}");
                (text, Request::Pair(nth, set))
            }
            19 => self.counter_command(),
            20 | 21 => (several_keys::command(&mut self.rng, &PAIRS), Request::Any),
            22 | 23 => match self.scan.next_command() {
                Some(text) => (text, Request::Scan),
                None => (format!("GET {name}"), Request::Call(key, Call::Get)),
            },
            18 => {
                let nth = self.rng.usize(..2);
                let pair = self.pair(nth);
                let text = format!("MGET {pair}1 {pair}2");
                (text, Request::Pair(nth, Call::Get))
            }
            _ => {
                return vec![
                    ("WATCH w".to_owned(), Request::Watch),
                    ("GET w".to_owned(), Request::GetWatched),
                ];
            }
        };
        vec![(text, request)]
    }

    /// The beginning of the keys of a pair.
    fn pair(&self, nth: usize) -> String {
        let name = PAIRS[nth];
        match self.has_one_shard {
            true => name.to_owned(),
            false => format!("{{{name}}}"),
        }
    }

    /// Returns a random command on an expiring counter, or a DEL of a pair.
    fn counter_command(&mut self) -> (String, Request) {
        let (of, ms) = (self.rng.usize(..2), self.rng.u64(1..6_000));
        let (pair, nth) = (self.pair(of), self.rng.usize(..COUNTERS));
        let text = match self.rng.u8(..10) {
            0..6 => format!("INCR {pair}t{nth}"),
            6 => format!("PEXPIRE {pair}t{nth} {ms}"),
            7 | 8 => format!("SET {pair}t{nth} 5 PX {ms}"),
            _ => {
                let text = format!("DEL {pair}1 {pair}2");
                return (text, Request::Pair(of, Call::Del));
            }
        };
        (text, Request::Any)
    }

    /// Processes the replies that a client has received.
    fn receive(&mut self, world: &mut World, client: usize) {
        let Some(conn) = self.clients[client].conn else {
            return;
        };
        while let Some(sent) = self.clients[client].pending.pop_front() {
            let Some(reply) = world.line(conn) else {
                let is_late = sent.at + self.timeout_ns <= world.net.now();
                self.clients[client].pending.push_front(sent);
                if world.is_closed(conn) || is_late {
                    self.disconnect(world, client);
                }
                return;
            };
            let now = world.net.now();
            match &reply {
                text if text.starts_with("-UNKNOWN") => self.counts.unknown += 1,
                text if text.starts_with('-') => self.counts.rejected += 1,
                _ => self.counts.ok += 1,
            }
            let next = self.check_reply(client, &sent, &reply, now);
            for (text, request) in next {
                world.send(conn, &text);
                self.clients[client]
                    .pending
                    .push_back(Sent { request, at: now });
            }
            let most_ms = self.clients[client].role.pause_ms(self.pause_ms);
            let pause_ns = self.rng.u64(..most_ms * 1_000_000);
            self.clients[client].paused_until = now + pause_ns;
        }
    }

    /// Checks a reply. Returns the next commands of a transaction.
    fn check_reply(
        &mut self,
        client: usize,
        sent: &Sent,
        reply: &str,
        now: u64,
    ) -> Vec<(String, Request)> {
        let watches = self.clients[client].watches;
        let is_rejected = is_rejection(reply);
        let is_unknown = reply.starts_with("-UNKNOWN");
        let fault = format!("{:?}: unexpected reply {reply}", sent.request);
        match &sent.request {
            Request::Call(key, call) => match response(*call, reply) {
                Some(response) => self.record(client, *key, *call, sent.at, response, now),
                None => assert!(is_rejected, "{fault}"),
            },
            // The contract has checked the cause, as for GET.
            Request::Many(_) if is_unknown => {}
            Request::Many(keys) if !is_rejected => {
                let values = array(reply);
                assert_eq!(values.len(), keys.len(), "{fault}");
                for (&key, value) in keys.iter().zip(values) {
                    let response = response(Call::Get, value).unwrap_or_else(|| panic!("{fault}"));
                    // The parts of MGET are read at different times.
                    self.record(usize::MAX, key, Call::Get, sent.at, response, now);
                }
            }
            Request::SetExpiring(number) if reply == "OK" => {
                self.expiring[*number].returned_at = Some(now);
            }
            Request::GetExpiring(number) if !is_rejected => {
                self.check_expiry(*number, sent.at, reply, now);
            }
            // A WATCH whose GET was rejected is still in effect: EXEC did nothing, or its keys are in another shard.
            Request::Pair(_, Call::Set(_)) if reply == "(nil)" && watches => {}
            Request::Pair(nth, call) if !is_rejected => {
                let response = pair_response(*call, reply)
                    .unwrap_or_else(|| panic!("{fault}: the values of a pair differ"));
                self.record(client, KEYS.len() + nth, *call, sent.at, response, now);
            }
            Request::Watch => {
                assert!(reply == "OK" || is_rejected, "{fault}");
                self.clients[client].watches = !is_rejected;
            }
            Request::GetWatched if !is_rejected => {
                let value = counter_value(reply).unwrap_or_else(|| panic!("{fault}"));
                // Without a watch, a read after READONLY may be stale.
                if watches || self.clients[client].role != Role::Watcher {
                    self.known_values.push((sent.at, now, value));
                }
                if !watches {
                    return Vec::new();
                }
                let next = value + 1;
                return vec![
                    ("MULTI".to_owned(), Request::Plain("OK")),
                    (format!("SET w {next}"), Request::Plain("QUEUED")),
                    ("EXEC".to_owned(), Request::Exec(next)),
                ];
            }
            Request::Scan => {
                assert!(is_rejected || reply.starts_with('*'), "{fault}");
                self.scan.on_reply(reply);
            }
            Request::Exec(number) if reply == "*1 OK" => {
                assert!(
                    self.written.insert(*number),
                    "{number} was written by two transactions"
                );
                self.known_values.push((sent.at, now, *number));
            }
            Request::Exec(_) if reply == "(nil)" => {}
            // An ERR is about the keys, such as a missing source of RENAME.
            Request::Any if !reply.starts_with('-') || reply.starts_with("-ERR ") => {}
            Request::Plain(expected) => assert!(reply == *expected || is_rejected, "{fault}"),
            _ => assert!(is_rejected || is_unknown, "{fault}"),
        }
        Vec::new()
    }

    fn check_expiry(&self, number: usize, called_at: u64, reply: &str, now: u64) {
        let key = &self.expiring[number];
        let Some(returned_at) = key.returned_at.filter(|_| self.clocks_agree) else {
            return;
        };
        let is_early = called_at > returned_at && now + EXPIRY_NS < key.called_at + key.ttl_ns;
        let is_late = called_at > returned_at + key.ttl_ns + EXPIRY_NS;
        let is_expired = reply == "(nil)";
        if is_expired && is_early && !self.evicts || !is_expired && is_late {
            let times = [key.called_at, returned_at, key.ttl_ns, called_at, now];
            let [set, acked, ttl, get, now] = times.map(|ns| ns as f64 / 1e9);
            panic!(
                "e{number}: SET from {set:.3} to {acked:.3} s for {ttl:.3} s, \
                 GET from {get:.3} to {now:.3} s returned {reply}"
            );
        }
    }

    /// Checks that `w` never decreases: a call after a known value must return at least that value.
    fn check_counter(&self) -> Result<(), String> {
        for &(_, returned_at, value) in &self.known_values {
            let is_less = |(called_at, _, later): &&(u64, u64, i64)| {
                *called_at > returned_at && *later < value
            };
            if let Some((called_at, _, later)) = self.known_values.iter().find(is_less) {
                let [returned_at, called_at] = [returned_at, *called_at].map(|ns| ns as f64 / 1e9);
                return Err(format!(
                    "w was {value} at {returned_at:.3} s, and {later} in a reply to a call at {called_at:.3} s"
                ));
            }
        }
        Ok(())
    }

    /// Disconnects a client. The outcome of its commands without a reply is unknown.
    fn disconnect(&mut self, world: &mut World, client: usize) {
        while let Some(sent) = self.clients[client].pending.pop_front() {
            let (key, call) = match sent.request {
                Request::Call(key, call) => (key, call),
                Request::Pair(nth, call) => (KEYS.len() + nth, call),
                Request::Scan => {
                    self.scan.on_no_reply();
                    continue;
                }
                _ => continue,
            };
            self.record(client, key, call, sent.at, Response::Unknown, u64::MAX);
        }
        if let Some(conn) = self.clients[client].conn.take() {
            world.close(conn);
        }
        self.clients[client].more = (0, 0, None);
        // A client without a reply tries again after a pause.
        self.clients[client].paused_until = world.net.now() + self.rng.u64(..2_000_000_000);
    }

    fn record(
        &mut self,
        client: usize,
        key: usize,
        call: Call,
        called_at: u64,
        response: Response,
        now: u64,
    ) {
        let returned_at = if response == Response::Unknown {
            u64::MAX
        } else {
            now
        };
        // Operations without a client have no order.
        let client = match client {
            usize::MAX => 1_000 + self.history.values().map(Vec::len).sum::<usize>(),
            client => client,
        };
        self.history.entry(key).or_default().push(Op {
            client,
            call,
            response,
            called_at,
            returned_at,
        });
    }

    /// Reads all keys at the end, and checks all histories.
    ///
    /// # Errors
    /// A history is invalid.
    pub fn check(&mut self, world: &mut World) -> Result<(), String> {
        let members = world.members();
        for (key, name) in KEYS.iter().enumerate() {
            let called_at = world.net.now();
            let reply = world.request(members[key % members.len()], &format!("GET {name}"));
            let response =
                response(Call::Get, &reply).ok_or_else(|| format!("GET {name}: {reply}"))?;
            let now = world.net.now();
            self.record(usize::MAX, key, Call::Get, called_at, response, now);
        }
        let last = world.request(members[0], "GET w");
        let written = self.written.last().copied().unwrap_or(0);
        let last = counter_value(&last).ok_or_else(|| format!("GET w: {last}"))?;
        if last < written {
            return Err(format!("w is {last}, but was incremented to {written}"));
        }
        self.check_counter()?;
        self.scan.finish(world, members[0]);
        for nth in 0..PAIRS.len() {
            let (pair, called_at) = (self.pair(nth), world.net.now());
            let reply = world.request(members[0], &format!("MGET {pair}1 {pair}2"));
            let response = pair_response(Call::Get, &reply).ok_or_else(|| {
                format!("the values of the pair {pair} differ at the end: {reply}")
            })?;
            let now = world.net.now();
            self.record(
                usize::MAX,
                KEYS.len() + nth,
                Call::Get,
                called_at,
                response,
                now,
            );
        }
        for (key, ops) in &self.history {
            let name = KEYS.iter().chain(&PAIRS).nth(*key).unwrap();
            let is_decided = check(ops).map_err(|why| format!("key {name}: {why}"))?;
            if (REGISTERS..KEYS.len()).contains(key) {
                zones::check(ops)
                    .map_err(|why| format!("register {name}, checked by zones: {why}"))?;
            }
            self.counts.undecided += u64::from(!is_decided);
        }
        Ok(())
    }
}

/// The elements of an array reply in the format LINE. None of ours contains a blank.
fn array(reply: &str) -> Vec<&str> {
    reply.split(' ').skip(1).collect()
}

/// The response in a reply; `None`: the command was rejected.
fn response(call: Call, reply: &str) -> Option<Response> {
    match (call, reply) {
        (_, "(nil)") => Some(Response::Nil),
        (_, "OK") => Some(Response::Ok),
        _ if reply.starts_with("-UNKNOWN") => Some(Response::Unknown),
        _ => reply.parse().ok().map(Response::Number),
    }
}

/// The value of a counter; 0 if the key does not exist.
fn counter_value(reply: &str) -> Option<i64> {
    match reply {
        "(nil)" => Some(0),
        _ => reply.parse().ok(),
    }
}

/// The value of a pair in its history, where values are a thousand apart.
fn pair_value(value: i64) -> i64 {
    1_000 * value
}

/// The response for both keys of a pair; `None` if the reply is invalid, such as two different values.
fn pair_response(call: Call, reply: &str) -> Option<Response> {
    match (call, reply) {
        (Call::Set(_) | Call::Del, _) if reply.starts_with("-UNKNOWN") => Some(Response::Unknown),
        (Call::Set(_), "OK" | "*2 OK OK") => Some(Response::Ok),
        (Call::Del, "2") => Some(Response::Number(1)),
        (Call::Del, "0") => Some(Response::Number(0)),
        (Call::Get, _) => match array(reply)[..] {
            ["(nil)", "(nil)"] => Some(Response::Nil),
            [one, other] if one == other => {
                let value = one.parse().ok()?;
                Some(Response::Number(pair_value(value)))
            }
            _ => None,
        },
        _ => None,
    }
}
