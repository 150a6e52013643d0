//! Which failed logins make an address [wait](Failures).
//!
//! A balancer repeats the stored login of a client on each further connection: a *relogin*. After a change of the
//! password, hundreds of them fail at once. So relogins have a count of their own, which never delays a new login. And
//! equal ones count once, so that they do not delay the relogins with the new password either.
//!
//! Any client of a node can claim a relogin. That at most doubles its guesses and its lines in the logs:
//!
//! | a failed relogin with | counts | is logged | its repetition costs |
//! |---|---|---|---|
//! | a password | once | once | no hash |
//! | an *outdated* token, whose signature is valid | never: all may expire at once | once | one check a second |
//! | any other token | always | once | one check |
//!
//! The table also holds for a client of a balancer that claims one, but its failures count as those of new logins. So
//! it gains no guess, and cannot delay the balancer's relogins.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::access::failures::Failures;

use super::passwords::cache::Id;

/// Credentials of failed relogins that are remembered. They are fewer than the recent hashes, so that their repetition
/// costs no computation. Forgotten ones count again.
const REJECTED_MAX: usize = 128;
/// Outdated tokens that are remembered. Further ones count.
const OUTDATED_MAX: usize = 10_000;
/// Time after its last check for which an outdated token is remembered at least.
const OUTDATED_SECONDS: u64 = 60;

/// How the failure of a login counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LoginKind {
    /// Each time.
    #[default]
    New,
    /// Without its repetitions, in the count of the relogins.
    Relogin,
    /// Without its repetitions, in the count of the new logins.
    StoredBehindBalancer,
}

/// Why a login has failed. A token has the reason for the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The user or the password is wrong.
    Password,
    /// The signature is valid, but the token has expired, is revoked, or has lost its user.
    OutdatedToken(&'static str),
    /// Any other token, which may be a guess.
    InvalidToken(&'static str),
}

#[derive(Debug)]
struct Outdated {
    checked_at: u64,
    reason: &'static str,
}

/// The failed logins of all addresses. Times are in the seconds of [`Failures`].
#[derive(Debug, Default)]
pub struct Lockout {
    logins: Failures,
    relogins: Failures,
    /// The credentials of the stored logins that were counted.
    rejected: BTreeSet<Id>,
    outdated: BTreeMap<Id, Outdated>,
}

impl Lockout {
    /// Seconds that an address has to wait; `None` if it may log in. `free`: `auth-max-failures`.
    pub fn wait(&self, now: u64, free: u32, address: IpAddr, kind: LoginKind) -> Option<u64> {
        match kind {
            LoginKind::Relogin => self.relogins.wait(address, free, now),
            LoginKind::New | LoginKind::StoredBehindBalancer => {
                self.logins.wait(address, free, now)
            }
        }
    }

    /// Counts a failed login.
    pub fn note_login(&mut self, now: u64, address: IpAddr) {
        self.logins.note(address, now);
    }

    /// The rejection of a token, if a relogin has found it outdated in this second.
    pub fn recent_rejection(&self, now: u64, token: &Id) -> Option<Rejection> {
        let known = self.outdated.get(token).filter(|it| it.checked_at == now);
        known.map(|it| Rejection::OutdatedToken(it.reason))
    }

    /// Notes a failed relogin. Returns false if its credentials have failed before.
    pub fn note_relogin(
        &mut self,
        now: u64,
        address: IpAddr,
        kind: LoginKind,
        credentials: Id,
        rejection: Rejection,
    ) -> bool {
        if let Rejection::OutdatedToken(reason) = rejection {
            let is_known = self.outdated.contains_key(&credentials);
            if !is_known && self.outdated.len() == OUTDATED_MAX {
                self.outdated
                    .retain(|_, it| now - it.checked_at < OUTDATED_SECONDS);
            }
            if is_known || self.outdated.len() < OUTDATED_MAX {
                self.outdated.insert(
                    credentials,
                    Outdated {
                        checked_at: now,
                        reason,
                    },
                );
                return !is_known;
            }
        }
        if self.rejected.len() == REJECTED_MAX && !self.rejected.contains(&credentials) {
            self.rejected.clear();
        }
        let is_new = self.rejected.insert(credentials);
        if is_new || rejection != Rejection::Password {
            match kind {
                LoginKind::Relogin => self.relogins.note(address, now),
                LoginKind::New | LoginKind::StoredBehindBalancer => self.logins.note(address, now),
            }
        }
        is_new
    }
}
