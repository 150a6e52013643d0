//! How the clients of the workload differ, and which of them a seed has.

use fastrand::Rng;

/// Longest pause of a [`Role::Reader`], in milliseconds.
const READER_PAUSE_MS: u64 = 400;

/// The behaviour of a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// Sends all kinds of commands.
    #[default]
    Mixed,
    /// Reads often, and stays with its node.
    Reader,
    /// Sends many commands for one key, at once or as a slow pipeline.
    Burster,
    /// Sends many commands for one key at once, and pauses for long.
    Writer,
    /// Sends many commands for expiring counters at once.
    Counter,
    /// Sends READONLY, and then increments `w` in transactions.
    Watcher,
}

/// The roles of all clients of a seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mix {
    /// All clients are [`Role::Mixed`].
    Even,
    /// One client writes, the others read its keys.
    Readers,
    /// Some clients send many commands for one key.
    Bursters,
    /// Some clients increment expiring counters.
    Counters,
    /// Some clients compete for one key with WATCH.
    Watchers,
}

impl Mix {
    pub const ALL: [Mix; 5] = [
        Mix::Even,
        Mix::Readers,
        Mix::Bursters,
        Mix::Counters,
        Mix::Watchers,
    ];

    /// The role of the client with this index.
    pub fn role(self, client: usize) -> Role {
        match (self, client) {
            (Mix::Readers, 0) => Role::Writer,
            (Mix::Bursters, 0..3) => Role::Burster,
            (Mix::Readers, _) => Role::Reader,
            (Mix::Counters, 0..5) => Role::Counter,
            (Mix::Watchers, 1..5) => Role::Watcher,
            _ => Role::Mixed,
        }
    }
}

impl Role {
    /// The longest pause, given that of a [`Role::Mixed`] client.
    pub(super) fn pause_ms(self, pause_ms: u64) -> u64 {
        match self {
            Role::Mixed | Role::Burster | Role::Counter => pause_ms,
            Role::Reader | Role::Watcher => READER_PAUSE_MS,
            Role::Writer => 2 * pause_ms,
        }
    }

    /// Numbers of commands to send at once, to choose from.
    pub(super) fn counts(self) -> [u64; 5] {
        match self {
            Role::Mixed => [1, 1, 2, 5, 12],
            Role::Reader => [1, 1, 1, 2, 2],
            Role::Watcher => [1; 5],
            Role::Burster | Role::Writer | Role::Counter => [2, 8, 12, 12, 12],
        }
    }

    /// The topic of the next command, a number for [`Workload::next_commands`].
    pub(super) fn topic(self, rng: &mut Rng) -> u8 {
        match self {
            Role::Reader => [5, 6, 7, 8, 14, 18][rng.usize(..6)],
            Role::Counter => 19,
            Role::Watcher => 24,
            _ => rng.u8(..26),
        }
    }

    /// Whether the client connects to another node before its next commands.
    pub(super) fn changes_node(self, rng: &mut Rng) -> bool {
        self != Role::Reader && rng.u8(..20) == 0
    }
}
