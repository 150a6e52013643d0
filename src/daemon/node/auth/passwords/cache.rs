//! The hashes of passwords that were computed, or are being computed.

use std::collections::{BTreeMap, VecDeque};

use ring::hmac::{self, HMAC_SHA256, Key};

use crate::access::password;
use crate::reactor::id::ConnId;

/// Computations that wait. Each takes about 20 milliseconds. One runs at a time, because snapshots need the other
/// threads as well.
const WAITING_MAX: usize = 512;

/// Latest hashes, which the commands that wait for them will need.
const RECENT_MAX: usize = 256;

/// Hashes of passwords that were right.
const VERIFIED_MAX: usize = 10_000;

/// The HMAC of settings and a password.
pub type Id = [u8; 32];

pub(super) struct Computation {
    pub(super) id: Id,
    /// Settings and password, until it begins.
    input: Option<(String, Vec<u8>)>,
    /// Clients that wait for it.
    pub(super) conns: Vec<ConnId>,
}

/// See the module.
pub struct Passwords {
    key: Key,
    /// The first one may be running.
    pub(super) waiting: VecDeque<Computation>,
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

    /// Identifies a password with its settings or its user, without revealing it.
    pub fn id(&self, settings: &str, password: &[u8]) -> Id {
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
    pub(super) fn wait(&mut self, conn: ConnId, settings: &str, password: &[u8]) -> bool {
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
    pub(super) fn next(&self) -> Option<&[ConnId]> {
        let next = self.waiting.front().filter(|_| !self.is_running)?;
        Some(&next.conns)
    }

    /// Begins the next computation, if none is running.
    pub(super) fn begin(&mut self) -> Option<(String, Vec<u8>)> {
        let next = self.waiting.front_mut().filter(|_| !self.is_running)?;
        self.is_running = true;
        next.input.take()
    }

    /// Forgets the computations that have lacked memory, so that they are repeated.
    pub(super) fn forget_failures(&mut self) {
        self.recent.retain(|(_, hash)| !hash.is_empty());
    }

    /// Keeps the result of the running computation for its clients, which are returned.
    pub(super) fn end(&mut self, hash: String) -> Vec<ConnId> {
        self.is_running = false;
        let Some(ended) = self.waiting.pop_front() else {
            return Vec::new();
        };
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front((ended.id, hash));
        ended.conns
    }
}
