//! The operations on each type of value.

pub(super) mod bitfield;
pub(super) mod bits;
pub mod excerpts;
pub(super) mod field_expiry;
pub mod geo;
pub(super) mod hash;
pub(super) mod hyperloglog;
pub mod hyperloglog_ops;
pub mod lcs;
pub(super) mod list;
pub(super) mod list_survey;
pub mod multi_key;
pub(super) mod set;
pub mod sort;
pub(super) mod sorted_set;
pub mod stream;
mod stream_group_ops;
pub mod stream_groups;
mod stream_info;
pub mod stream_nodes;
pub(super) mod stream_ops;
pub mod stream_producers;
pub(super) mod stream_survey;
