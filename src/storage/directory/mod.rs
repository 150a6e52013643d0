//! The data directory of a node: its files, their names, and how they are opened and loaded.
//!
//! - [`files`]: names, and the handles that jobs on other threads share.
//! - [`identity`]: the node and the number of shards that the directory belongs to.
//! - [`map_file`]: the last known cluster map; [`catalog_file`]: the catalog of a standalone node.
//! - [`graph_file`]: the vector graphs of an index; [`usage_file`]: which keys are hot. Both are a `cache_file`.
//! - [`loading`]: from files to shards. Meanwhile a node spills values by [`spilling`], and a tool by [`overflow`].
//! - [`compaction`]: value files without their dead values; [`expansion`]: snapshots with all their values.
//! - [`scrub`]: verifies the value files of a running node; [`damaged_keys`]: drops the keys of corrupted ones.
//! - [`backup`]: files with all shards of a node or cluster; [`restore`]: from a backup to a directory.
//! - [`past`]: earlier states of a directory, from its log and its history.
//! - [`repair`]: a member with damaged files starts again; [`recover`]: the last member of a cluster continues alone.
//! - [`settlement`]: completes the units across shards of such states; [`relocation`]: and the steps of a move.
//! - `definitions`: the search indexes that such a state of `main` lacks.
//! - [`opening`]: from paths to locked directories and keyrings.
//!
//! Both the running node and the offline tools use this module.

pub mod backup;
mod cache_file;
pub mod catalog_file;
pub mod compaction;
pub mod damaged_keys;
mod definitions;
pub mod expansion;
pub mod files;
pub mod formats;
pub mod graph_file;
pub mod identity;
pub mod loading;
pub mod map_file;
pub mod opening;
pub mod overflow;
pub mod past;
pub mod recover;
pub mod relocation;
pub mod repair;
pub mod restore;
pub mod scrub;
pub mod settlement;
pub mod spilling;
pub mod usage_file;
