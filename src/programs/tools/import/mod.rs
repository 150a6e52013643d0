//! `marline import`: writes keys into a node or cluster.
//!
//! - `importer`: imports a `source`: a Redis dump, a backup, or a data directory. Its long values are in a `spool`.
//! - `catalog`: imports its tables, users and settings.
//! - `restore`: restores a backup with its layout into an empty cluster.
//! - `migrate`: imports from a running server of Redis or Valkey through `replication`, or from the `masters` of a
//!   Redis Cluster.
//! - `checks`: refuses such an import if it would destroy data, or could not become exact.
//! - `follow`: receives the writes of such a server; `apply` executes them, after `rewrite` has adapted them.
//! - `modules`: decides which commands of modules have the same effect in the target; `foreign`: those that it lacks.
//! - `repair`: copies the keys of the others, and of writes whose outcome is unknown; `fetch` reads them.
//! - `expiries`: postpones the expiry of keys meanwhile.
//! - `extra_keys`: protects the keys that only the target has.
//! - `marker`: detects the remains of an interrupted import; `followers`: the imports that still run.

mod apply;
mod catalog;
mod checks;
mod expiries;
mod extra_keys;
mod fetch;
mod follow;
pub(super) mod followers;
mod foreign;
pub(super) mod importer;
pub(super) mod marker;
mod masters;
pub(super) mod migrate;
mod modules;
mod repair;
mod replication;
pub(super) mod restore;
mod rewrite;
pub(super) mod source;
mod spool;
mod valkey_search;
