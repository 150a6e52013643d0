//! What all crates need: options, the machine, dates and text files.
//!
//! Nothing here knows a connection, a command or a key.

// L1
#[macro_use]
mod named;

pub mod compact;
pub mod config;
pub mod date;
pub mod pulse;
pub mod release;
pub mod shared;
pub mod testing;
pub mod text;
// L2
pub mod machine;
pub mod secrets;
