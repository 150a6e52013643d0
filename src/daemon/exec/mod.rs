//! The executor: a leader executes a command at once, logs its effects, and holds the reply until they are committed.
//!
//! Begin with [`stages`], which lists what can happen to a request.
//!
//! A *unit* is a command, a transaction or a script. It is whole or absent: its changes are in one entry of each shard,
//! and one of several operations that exceeds a limit of the node is undone. A reply that depends on an uncommitted
//! write is held, also an error or an absent key. Plain reads of named keys by other clients see the committed state,
//! and do not wait.
//!
//! - [`unit`](mod@unit): a request as a value. [`run`](mod@run): the plan of one run, and the writes of the node
//!   itself.
//! - [`admit`]: leadership, memory and log space, before the first write. [`sizes`] and `pending`: what would not fit.
//! - [`shortage`]: what precedes a refusal at the hard limit. [`demands`]: a cache evicts for a large write.
//!   [`defragment`]: the memory of deleted values returns.
//! - [`command`]: the one function that executes a command. [`account`]: MONITOR, statistics and the slow log.
//! - [`missing`]: what a run can lack. [`traces`]: what an undo discards. [`waits`]: parked units run again.
//! - [`tasks`]: requests that take long, such as those of [`later`] and [`documents`].
//! - [`call`], [`script`]: Lua. [`blocking`], [`wake`]: blocked clients. [`migrate`]: transfers to other servers.
//! - [`hold`]: the end of a unit. [`release`]: the end of its batch.

pub mod account;
pub mod admit;
pub mod blocking;
pub mod call;
pub mod command;
pub mod defragment;
pub mod demands;
pub mod documents;
pub mod hold;
pub mod key_search;
pub mod later;
pub mod migrate;
pub mod missing;
pub mod once;
pub(crate) mod overload;
mod pending;
pub mod reads;
pub mod release;
pub mod run;
pub mod script;
pub mod shortage;
pub mod sizes;
pub mod stages;
pub mod tasks;
pub mod traces;
pub mod unit;
pub mod waits;
pub mod wake;
