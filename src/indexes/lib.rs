//! Indexes and queries as pure functions of documents.
//!
//! Nothing here knows a store, a clock or a connection, so that any thread can run all of it.

use marline_base::{machine, pulse};
use marline_documents::json;
use marline_protocol::{command, wire};

// L1
pub mod search;
