//! Whole clusters in one simulated network and clock: acknowledged writes are kept, reads are linearizable, and
//! replicas are equal, whatever fails.
//!
//! [`world`] contains the nodes and their clients, [`script`] the language of the scenarios. Random faults are tested
//! by `tests/sim`, which [`world`] belongs to.
//!
//! `MARLINE_SEED` is the first seed (default: 1). With `CLUSTER_LOG`, the log of the nodes is printed.

#![allow(unreachable_pub, clippy::unwrap_used, reason = "a test")]

mod addresses;
mod batches;
mod bootstrap;
mod bundles;
mod catalog;
mod catalog_lease;
mod chunks;
mod clients;
mod clocks;
mod closing;
mod cold_documents;
mod cold_fields;
mod cold_units;
mod commit_notices;
mod confinement;
mod damaged_values;
mod delays;
mod disks;
mod elections;
mod eviction;
mod exactly_once;
mod failover;
mod feeds;
mod formats;
mod founding;
mod leaders;
mod loans;
mod losses;
mod machines;
mod membership;
mod moves;
mod once;
mod order;
mod pipelines;
mod placement;
mod power;
mod races;
mod readiness;
mod recover;
mod recover_in_moves;
mod recover_in_place;
mod repair;
mod resets;
mod resources;
mod scale;
mod scans;
mod script;
mod search;
mod secrets;
mod sessions;
mod subscribers;
mod tiering;
mod tiering_size;
mod users;

use crate::settings::seed;
use crate::sim::world;
