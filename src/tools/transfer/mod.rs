//! Copies keys between servers, for `marline import` and `marline export`. Each server is Marline, Redis or Valkey.
//!
//! - `link`: a pipelined connection that is opened again when it is lost.
//! - `writer`: writes keys; `parts` writes those that are too large for one command.
//! - `reader`: lists and reads keys; `pages` reads those that are too large for one reply.
//! - `slots`: the hash slots of one master of a Redis Cluster.
//! - `verify`: compares two servers.
//!
//! Memory is bounded by a batch of keys and by the largest value, not by the number of keys.

pub(super) mod link;
mod pages;
mod parts;
pub(super) mod reader;
pub(super) mod slots;
pub(super) mod verify;
pub(super) mod writer;
