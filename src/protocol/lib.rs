//! What both ends of a connection must know: requests, replies, commands, scripts and permissions.
//!
//! Nothing here holds stored keys, so that the balancer and the client can use all of it.

use marline_base::{config, machine, secrets, shared, testing, text};
use marline_net::reactor;

// L1
pub mod order;
pub mod slot;
pub mod wire;
// L2
pub mod command;
pub mod script;
// L3
pub mod access;
pub mod catalog;
pub mod client;
