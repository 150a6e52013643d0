//! Units that run on another node than that of their client.
//!
//! - [`outbound`], [`forward`], [`responses`]: the sending side; [`scatter_gather`]: units for several shards.
//! - [`serve`], [`received`]: the receiving side. [`sessions`], [`fence`]: a write runs once, and not late.
//! - [`validation`]: atomic reads of spread keys. [`wait`]: WAIT.

pub mod fence;
pub mod forward;
pub mod outbound;
pub mod received;
pub mod responses;
pub mod scatter_gather;
pub mod serve;
pub mod sessions;
pub mod validation;
pub mod wait;
