//! Shards without a node: the engine, Raft groups, and the cluster map.

mod engine;
mod groups;
mod plan;
mod target;
