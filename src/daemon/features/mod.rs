//! The features that take part in the [stages](crate::exec::stages) of a request, a folder each.
//!
//! | folder | what it does | its state in [`Node`](crate::node::Node) |
//! |---|---|---|
//! | [`tiering`] | keeps rarely used values on the disk only, and reads them for commands | `tiering` |
//! | [`eviction`] | removes keys for `maxmemory` | `evictions` |
//! | [`search`] | keeps indexes up to date, and runs their queries | `indexes`, `searches` |
//! | [`loans`] | runs units whose keys are in several shards | `loans` |
//! | [`moves`] | gives keys to other shards while they are in use | `moves` |
//!
//! The fields of that state are private to the folder. The parts that need no running node are in the crates `storage`
//! and `indexes`, and those that also work while the node loads its data are in [`engine`](crate::engine).

pub mod eviction;
pub mod loans;
pub mod moves;
pub mod search;
pub mod tiering;
