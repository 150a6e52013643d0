//! Copies keys between servers, for `marline import` and `marline export`. Each server is Marline, Redis or Valkey.
//!
//! - `link`: a pipelined connection that is opened again when it is lost; `late_writes` fences the lost one.
//! - `writer`: writes keys; `parts` and `modules` write those that are too large for one command.
//! - `reader`: lists and reads keys; `pages` reads those that are too large for one reply.
//! - `indexes`: reads and writes the definitions of search indexes.
//! - `slots`: the hash slots of one master of a Redis Cluster.
//! - `guards`: checks before the first write; `losses`: detects keys that the target loses afterwards.
//! - `data_id`, `replicas`: detect that a server has started again without its data, or was replaced by a replica.
//! - `verify`: compares two servers, by the `elements` that commands return.
//! - `conflicts`: finds the values that an import would overwrite.
//!
//! Memory is bounded by a batch of keys and by the largest value, not by the number of keys. Of a `Value::Long`, only
//! one part is in memory.

pub(super) mod conflicts;
pub(super) mod data_id;
mod elements;
pub(super) mod guards;
pub(super) mod indexes;
pub(super) mod late_writes;
pub(super) mod link;
pub(super) mod losses;
mod modules;
mod pages;
mod parts;
pub(super) mod reader;
pub(super) mod replicas;
pub(super) mod slots;
pub(super) mod verify;
pub(super) mod writer;
