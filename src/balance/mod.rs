//! `marline balance`: one address for a cluster.
//!
//! ```text
//!   [`client`], [`http`] ─ requests ─▶ Conversation ─▶ [`relay`] ─▶ the leader of the key's slot
//!   client ◀─────────────── replies ◀─────────────────────┘ lost: another node continues
//!                                      [`watch`] ─▶ [`nodes`]: who answers, and who leads
//! ```
//!
//! Clients with short requests share connections to the nodes, so that many requests are sent and answered at once.
//! Every other client has a connection of its own, on which transactions, subscriptions and long pipelines work as
//! without the balancer. Every node accepts every command; the leader answers soonest.
//!
//! - [`conversation`]: the requests without a reply, and what is repeated if a node is lost.
//! - [`kind`]: what a request means. [`state`]: what a connection remembers. [`numbering`]: the client session.
//! - [`upstream`]: a connection to a node. [`replies`]: where replies end.
//! - [`balancer`]: the state.
//! - [`metrics`]: for Prometheus.
//! - [`process`]: the command line. [`files`]: certificates and the password.

pub mod balancer;
pub mod client;
pub mod conversation;
pub mod files;
pub mod http;
pub mod kind;
pub mod metrics;
pub mod nodes;
pub mod numbering;
pub mod process;
pub mod relay;
pub mod replies;
pub mod state;
pub mod upstream;
pub mod watch;

/// Ports of nodes for HTTP, relative to those for commands, unless a node reports another one.
const HTTP_OFFSET: u16 = 100;
