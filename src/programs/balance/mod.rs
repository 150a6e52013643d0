//! `marline balance`: one address for a cluster.
//!
//! ```text
//!   [`client`], [`http`] ─ requests ─▶ Conversation ─▶ [`relay`] ─▶ a node that leads shards
//!   client ◀─────────────── replies ◀─────────────────────┘ lost: another node continues
//!                                      [`watch`] ─▶ [`nodes`]: who answers, and who leads
//! ```
//!
//! Each client has a connection of its own to a node, so it never waits for another client, and the node applies its
//! limits and permissions as to its own clients. Every node accepts every command; a leader answers soonest.
//!
//! - [`conversation`]: the requests without a reply, and what is repeated if a node is lost.
//! - [`kind`]: what a request means. [`state`]: what a connection remembers. [`numbering`]: the client session.
//! - [`placement`], [`rebalance`]: which node a client uses when keys are spread. [`routes`]: where the keys are.
//! - [`sharing`], [`shortcut`], [`links`]: plain commands go to the leaders of their keys, on shared connections.
//! - [`connections`]: to the nodes. [`failover`]: a node or a connection is lost.
//! - [`handover`]: a subscriber moves without a gap. [`closing`]: a client with a pending write is disconnected.
//! - [`admission`]: only nodes of the balancer's cluster are used.
//! - [`fence`]: the writes of disconnected clients do not arrive late.
//! - [`upstream`]: a connection to a node. [`lines`]: its replies after `HELLO LINE` and `HELLO JSON`.
//! - [`flow`]: which connections are read. [`budget`]: the memory of all clients. [`buffers`]: how it grows.
//! - [`scripts`]: for nodes that lack them. [`limits`]: on one client.
//! - [`balancer`]: the state of a loop. [`loops`]: what several ones have in common.
//! - [`metrics`]: for Prometheus.
//! - [`process`]: the command line. `serve`: threads and signals. [`files`]: certificates and the password.

pub mod admission;
pub mod balancer;
pub mod budget;
pub mod buffers;
pub mod client;
pub mod closing;
pub mod connections;
pub mod conversation;
pub mod failover;
pub mod fence;
pub mod files;
pub mod flow;
pub mod handover;
pub mod http;
pub mod kind;
pub mod limits;
pub mod lines;
pub mod links;
pub mod loops;
pub mod metrics;
pub mod nodes;
pub mod numbering;
pub mod placement;
pub mod process;
pub mod rebalance;
pub mod relay;
pub mod routes;
pub mod scripts;
mod serve;
pub mod sharing;
pub mod shortcut;
pub mod state;
pub mod upstream;
pub mod watch;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ports of nodes for HTTP, relative to those for commands, unless a node reports another one.
const HTTP_OFFSET: u16 = 100;

/// Locks what several loops share. A panic ends the process, so no lock is poisoned for long.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
