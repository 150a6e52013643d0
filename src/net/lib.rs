//! The event loop and TLS.
//!
//! Nothing here knows a command or a key: the reactor serves any protocol.

use marline_base::{config, pulse, secrets, shared, testing, text};

// L1
pub mod reactor;
// L2
pub mod tls;
