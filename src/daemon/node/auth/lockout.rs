//! Which failed logins make an address [wait](Failures).
//!
//! A balancer repeats the stored login of a client on each further connection: a *relogin*. After a change of the
//! password, hundreds of them fail at once. So relogins have a count of their own, which never delays a new login. And
//! equal ones count once, so that they do not delay the relogins with the new password either.
//!
//! Any client of a node can claim a relogin. That at most doubles its guesses: each different one still counts.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::access::failures::Failures;

use super::passwords::cache::Id;

/// Credentials of failed relogins that are remembered. They are fewer than the recent hashes, so that their repetition
/// costs no computation. Forgotten ones count again.
const REJECTED_MAX: usize = 128;

/// The failed logins of all addresses. Times are in the seconds of [`Failures`].
#[derive(Debug, Default)]
pub struct Lockout {
    logins: Failures,
    relogins: Failures,
    /// The users and passwords that `relogins` has counted.
    rejected: BTreeSet<Id>,
}

impl Lockout {
    /// Seconds that an address has to wait; `None` if it may log in. `free`: `auth-max-failures`.
    pub fn wait(&self, now: u64, free: u32, address: IpAddr, is_relogin: bool) -> Option<u64> {
        match is_relogin {
            true => self.relogins.wait(address, free, now),
            false => self.logins.wait(address, free, now),
        }
    }

    /// Counts a failed login.
    pub fn note_login(&mut self, now: u64, address: IpAddr) {
        self.logins.note(address, now);
    }

    /// Counts a failed relogin, unless its credentials have failed before.
    pub fn note_relogin(&mut self, now: u64, address: IpAddr, credentials: Id) {
        if self.rejected.contains(&credentials) {
            return;
        }
        if self.rejected.len() == REJECTED_MAX {
            self.rejected.clear();
        }
        self.rejected.insert(credentials);
        self.relogins.note(address, now);
    }
}
