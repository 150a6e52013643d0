//! Hashes of passwords: computed on another thread, and kept for clients that connect again.
//!
//! ```text
//!   AUTH app secret ──▶ hash unknown ──▶ queue ──▶ thread ──▶ hash known
//!   (again)         ◀─────────────── Message::Resume ◀────────────┘
//! ```
//!
//! A command that needs a hash is retried when it is known; until then nothing was done, and the later commands of the
//! client wait. The retried command sees the users as they are then. Clients that send the same password wait for one
//! computation.
//!
//! Kept hashes are found by an HMAC of the password with a random key of this process. So a client is authenticated at
//! once if its password was right before.

use std::collections::{BTreeMap, VecDeque};

use ring::hmac::{self, HMAC_SHA256, Key};

use crate::access::password;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;

use crate::node::Node;
use crate::node::clients::message::Message;
use crate::node::context::{Context, Flow};

/// Computations that wait. Each takes about 20 milliseconds. One runs at a time, because snapshots need the other
/// threads as well.
const WAITING_MAX: usize = 512;
/// Latest hashes, which the commands that wait for them will need.
const RECENT_MAX: usize = 256;
/// Hashes of passwords that were right.
const VERIFIED_MAX: usize = 10_000;
/// Hashes that one command can need.
const NEEDED_MAX: usize = 100;

const TOO_MANY_WAITING: &str =
    "ERR too many clients are authenticating at the same time: try again in a few seconds";
const TOO_MANY_NEEDED: &str = "ERR one command can change at most 100 passwords";

/// The HMAC of settings and a password.
type Id = [u8; 32];

struct Computation {
    id: Id,
    /// Settings and password, until it begins.
    input: Option<(String, Vec<u8>)>,
    /// Clients that wait for it.
    conns: Vec<ConnId>,
}

/// See the module.
pub struct Passwords {
    key: Key,
    /// The first one may be running.
    waiting: VecDeque<Computation>,
    is_running: bool,
    recent: VecDeque<(Id, String)>,
    verified: BTreeMap<Id, String>,
}

impl Passwords {
    /// `key`: secret and random.
    pub fn new(key: [u8; 32]) -> Passwords {
        Passwords {
            key: Key::new(HMAC_SHA256, &key),
            waiting: VecDeque::new(),
            is_running: false,
            recent: VecDeque::new(),
            verified: BTreeMap::new(),
        }
    }

    /// Settings for the first password of a user. Checking a password with them takes as long as for a known user.
    pub fn new_settings(&self, user: &str) -> String {
        let id = self.id("", user.as_bytes());
        password::settings(*id.first_chunk().unwrap_or(&[0; password::SALT_BYTES]))
    }

    fn id(&self, settings: &str, password: &[u8]) -> Id {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(&(settings.len() as u64).to_be_bytes());
        context.update(settings.as_bytes());
        context.update(password);
        let mut id = Id::default();
        id.copy_from_slice(context.sign().as_ref());
        id
    }

    /// The hash of a password, if it is known.
    pub fn find(&self, settings: &str, password: &[u8]) -> Option<&str> {
        let id = self.id(settings, password);
        let recent = || self.recent.iter().find(|(known, _)| *known == id);
        let verified = self.verified.get(&id);
        verified
            .or_else(|| recent().map(|(_, hash)| hash))
            .map(String::as_str)
    }

    /// Keeps the hash of a password that was right.
    pub fn keep(&mut self, settings: &str, password: &[u8], hash: String) {
        if self.verified.len() >= VERIFIED_MAX {
            // The order is random.
            self.verified.pop_first();
        }
        self.verified.insert(self.id(settings, password), hash);
    }

    /// Lets a client wait for a hash. Returns false if too many are waited for.
    fn wait(&mut self, conn: ConnId, settings: &str, password: &[u8]) -> bool {
        let id = self.id(settings, password);
        if let Some(same) = self.waiting.iter_mut().find(|it| it.id == id) {
            same.conns.push(conn);
            return true;
        }
        let has_place = self.waiting.len() < WAITING_MAX;
        if has_place {
            self.waiting.push_back(Computation {
                id,
                input: Some((settings.to_owned(), password.to_vec())),
                conns: vec![conn],
            });
        }
        has_place
    }

    /// The clients of the next computation, if none is running.
    fn next(&self) -> Option<&[ConnId]> {
        let next = self.waiting.front().filter(|_| !self.is_running)?;
        Some(&next.conns)
    }

    /// Begins the next computation, if none is running.
    fn begin(&mut self) -> Option<(String, Vec<u8>)> {
        let next = self.waiting.front_mut().filter(|_| !self.is_running)?;
        self.is_running = true;
        next.input.take()
    }

    /// Keeps the result of the running computation for its clients, which are returned.
    fn end(&mut self, hash: String) -> Vec<ConnId> {
        self.is_running = false;
        let Some(ended) = self.waiting.pop_front() else {
            return Vec::new();
        };
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front((ended.id, hash));
        ended.conns
    }
}

/// The argon2id hashes of passwords with these settings.
///
/// # Errors
/// They are not known yet, and the command is retried later, or it was answered with an error.
pub fn hashes(
    ctx: &mut Context<'_, '_, '_>,
    needed: &[(String, &[u8])],
) -> Result<Vec<String>, Flow> {
    if needed.len() > NEEDED_MAX {
        return Err(ctx.error(TOO_MANY_NEEDED));
    }
    let (conn, passwords) = (ctx.conn, &mut ctx.node.access.passwords);
    let (mut hashes, mut has_places) = (Vec::new(), true);
    for (settings, password) in needed {
        match passwords.find(settings, password) {
            Some(hash) => hashes.push(hash.to_owned()),
            // No job returns during a long script, and a client that wants to kill it must authenticate first.
            None if ctx.node.waiting.script.is_some() => {
                hashes.push(password::hash(settings, password));
            }
            None => has_places &= passwords.wait(conn, settings, password),
        }
    }
    match hashes.len() == needed.len() {
        true => Ok(hashes),
        false if !has_places => Err(ctx.error(TOO_MANY_WAITING)),
        false => {
            run_next(ctx.node, ctx.net);
            Err(Flow::Locked)
        }
    }
}

fn run_next(node: &mut Node, net: &mut Net<'_, Node>) {
    let now = seconds(net.now());
    while let Some(conns) = node.access.passwords.next() {
        let (failures, free) = (&node.access.failures, node.config.options.auth_failures_max);
        let is_needed = |conn: &ConnId| {
            let client = node.clients.get(*conn);
            client.is_some_and(|client| {
                let wait = |ip| failures.wait(ip, free, now);
                let connection = &client.connection;
                connection.login.is_authenticated || connection.peer.ip().and_then(wait).is_none()
            })
        };
        if conns.iter().any(is_needed) {
            break;
        }
        // These clients have left, or get an error.
        let dropped = node.access.passwords.waiting.pop_front();
        for conn in dropped.into_iter().flat_map(|dropped| dropped.conns) {
            net.post(conn, Message::Resume);
        }
    }
    let Some((settings, password)) = node.access.passwords.begin() else {
        return;
    };
    let compute = move || password::hash(&settings, &password);
    net.defer_to_thread(compute, |cx, hash| {
        for conn in cx.app.access.passwords.end(hash) {
            cx.net.post(conn, Message::Resume);
        }
        run_next(cx.app, &mut cx.net);
    });
}

/// The time in the unit of [`Failures`](crate::access::failures::Failures).
pub fn seconds(now: Nanos) -> u64 {
    now / 1_000_000_000
}
