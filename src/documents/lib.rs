//! Documents as pure functions of bytes.
//!
//! Nothing here knows a key, a clock or a connection, so that any thread can run all of it.

// L1
pub mod json;
