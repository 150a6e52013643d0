//! Units in a cluster whose shards [lend](crate::loan) keys.
//!
//! ```text
//!   gate ─┬─ its keys are here and free ─▶ run ─▶ a script meets a lock or a foreign key: undone ─┐
//!         ├─ a key is lent ─▶ waits ◀─────────────────────────────────────────────────────────────┤
//!         └─ in main, with foreign keys ─▶ borrows ─▶ run ─▶ outbox       in another shard: referred to main
//! ```
//!
//! A unit that waits has done nothing, and is retried with its [progress](crate::node::loans::Progress). Only
//! forwarded units wait: a node forwards those of its own clients to itself.
//!
//! - [`gate`]: what a unit does next. `access`: the check of each command of a script.
//! - `borrow`: the runs of a unit in `main`. `outbox`: the end of the last one.
//! - `remote`, `trial`, `pieces`, `rehearsal`: its large keys.
//! - [`sharing`], `shared_grant`: several units of a pipeline on one loan. [`declared`]: the keys of those that wait.
//! - [`step`]: a step of a move. [`inquiry`]: repeated requests whose keys have moved. `all_keys`: SCAN and the like
//!   among keys that move. [`keys`]: KEYS at one moment. [`poll`]: their requests to other shards.
//! - `searching`: a unit that waits for the lenders' parts of its queries.
//! - [`confinement`]: scripts that cannot use other keys than their declared ones.
//! - [`replica`]: a shard as the state machines see it. [`waiters`]: blocked commands across shards.

pub(super) mod access;
mod all_keys;
pub mod borrow;
mod cold_keys;
pub mod confinement;
pub mod declared;
pub mod gate;
pub mod inquiry;
pub mod keys;
pub(super) mod outbox;
mod pieces;
pub mod poll;
mod rehearsal;
pub(super) mod remote;
pub mod replica;
mod searching;
mod shared_grant;
pub mod sharing;
pub mod step;
mod trial;
pub mod waiters;
