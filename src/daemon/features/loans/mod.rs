//! Units in a cluster whose shards [lend](crate::loan) keys.
//!
//! ```text
//!   gate ─┬─ its keys are here and free ─▶ run ─▶ a script meets a lock or a foreign key: undone ─┐
//!         ├─ a key is lent ─▶ waits ◀─────────────────────────────────────────────────────────────┤
//!         └─ in main, with foreign keys ─▶ borrows ─▶ run ─▶ outbox       in another shard: referred to main
//! ```
//!
//! A unit that waits has done nothing, and is retried with its [progress](state::Progress). Only
//! forwarded units wait: a node forwards those of its own clients to itself.
//!
//! - [`state`], `sharing_state`: what a node keeps. `ending`: a unit that has waited gives that up.
//! - [`turns`]: the messages on the links, and the turns and ticks of the state machines. [`replica`]: a shard as
//!   those see it.
//!
//! On the node of the client:
//!
//! - [`across`]: a unit goes to `main`. `pending`, [`deferred`]: the order of pipelines over several shards.
//! - [`contention`]: keys that several clients wait for. [`recall`]: pipelines whose keys have moved.
//! - [`confinement`]: scripts that cannot use other keys than their declared ones.
//!
//! On the leader of a shard:
//!
//! - [`gate`]: what a unit does next. [`access`]: the check of each command of a script. [`aside`]: units that wait.
//! - `borrow`: the runs of a unit in `main`. [`outbox`]: the end of the last one.
//! - [`remote`], `trial`, `pieces`, `rehearsal`: its large keys. [`cold_keys`]: its cold values.
//! - `sharing`, [`widening`], `guests`, `shared_grant`: several units on one loan. `declared`: their keys.
//! - [`inquiry`]: repeated requests whose keys have moved. `all_keys`: SCAN and the like among keys that move.
//!   `keys`: KEYS at one moment. [`poll`]: their requests to other shards.
//! - `searching`: a unit that waits for the lenders' parts of its queries.
//! - [`waiters`]: blocked commands across shards. [`cut`]: snapshots of all shards at one moment.

pub mod access;
pub mod across;
mod all_keys;
pub mod aside;
pub mod borrow;
pub mod cold_keys;
pub mod confinement;
pub mod contention;
pub mod cut;
mod declared;
pub mod deferred;
mod ending;
pub mod gate;
mod guests;
pub mod inquiry;
mod keys;
pub mod outbox;
pub mod pending;
mod pieces;
pub mod poll;
pub mod recall;
mod rehearsal;
pub mod remote;
pub mod replica;
mod searching;
mod shared_grant;
mod sharing;
pub mod sharing_state;
pub mod state;
mod trial;
pub mod turns;
pub mod waiters;
mod widening;
