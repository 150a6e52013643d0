//! The connections between nodes, and what nodes agree on over them.
//!
//! - [`links`], [`inbound`]: connections to other nodes, and from them; [`busy`]: keep-alives during long commands.
//! - [`handshake`]: which nodes are accepted; `identity`: the name and address of this one.
//! - [`time`]: the time by which keys expire; [`hash_seed`]: the order in which SCAN returns them;
//!   [`log_format`]: when the log may have a later format.

pub mod busy;
pub mod handshake;
pub mod hash_seed;
pub(super) mod identity;
pub mod inbound;
pub mod links;
pub mod log_format;
pub mod time;
