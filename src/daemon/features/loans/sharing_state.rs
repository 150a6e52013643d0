//! The state of the [shared loans](crate::loan::shared) of one connection, on the leader of `main`.

use std::collections::{BTreeSet, VecDeque};

use crate::command::codec::Key;
use crate::loan::shared::Images;
use crate::node::peers::forwarded::Lane;

/// The most units that share a loan.
pub const UNITS_MAX: usize = 256;

/// The lane and the client of units that are set aside.
pub type AsideKey = (Lane, u64);

/// The first units of another client, for which a loan has the keys too.
#[derive(Debug)]
pub struct Guest {
    /// Where they wait.
    pub key: AsideKey,
    /// The number of the first one at the borrower.
    pub number: u64,
    /// How many there are.
    pub units: usize,
}

/// A shared loan that has not been granted yet.
#[derive(Debug)]
pub struct Requested {
    /// Its number at the borrower.
    pub number: u64,
    /// Number of the units of its own client that share it.
    pub units: usize,
    /// The clients that follow, in their order.
    pub guests: VecDeque<Guest>,
}

/// A shared loan whose units are running.
#[derive(Debug)]
pub struct Open {
    /// Its number at the borrower.
    pub number: u64,
    /// Its keys.
    pub images: Images,
    /// Number of the current client's units for which it was requested.
    pub units: usize,
    /// Number of those that have ended.
    pub ended: usize,
    /// The clients that follow.
    pub guests: VecDeque<Guest>,
    /// Whether it was requested for several clients.
    pub has_had_guests: bool,
    /// The time of their entry, in Unix milliseconds.
    pub at_ms: u64,
    /// [`Keyspace::logged`](crate::engine::keyspace::Keyspace::logged) before the first one.
    pub logged: u64,
}

/// The state that passes from one waiting unit of a connection to the next.
#[derive(Debug)]
pub struct Sharing {
    /// The most units that the next loan is requested for. It adapts, so that few keys are locked in vain.
    pub window: usize,
    /// Number of the waiting units when the loan of the first one was last widened.
    pub considered: usize,
    /// The keys that were too large for the last loan.
    pub large: BTreeSet<Key>,
    /// The loan that the first unit waits for.
    pub requested: Option<Requested>,
    /// The loan on which the units are running. It is closed in the turn in which it was opened.
    pub open: Option<Box<Open>>,
    /// Whether the first unit has failed because a lender has not answered.
    pub has_timed_out: bool,
    /// Number of the units that were waiting behind such a unit. They do not wait for that lender again.
    pub overdue: usize,
}

impl Default for Sharing {
    fn default() -> Sharing {
        Sharing {
            window: UNITS_MAX,
            considered: 0,
            large: BTreeSet::new(),
            requested: None,
            open: None,
            has_timed_out: false,
            overdue: 0,
        }
    }
}

impl Sharing {
    /// Doubles the window, after a loan has served all of its units.
    pub fn double_window(&mut self) {
        self.window = (2 * self.window).min(UNITS_MAX);
    }

    /// Sets the window after a loan that has served only so many of its units.
    pub fn limit_to(&mut self, units: usize) {
        self.window = (2 * units).clamp(1, UNITS_MAX);
    }
}
