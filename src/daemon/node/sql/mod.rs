//! What the node does for the SQL engine.

pub mod queries;
pub mod scan;
