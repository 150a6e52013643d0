//! Messages for the clients of all nodes.
//!
//! - [`broadcast`]: PUBLISH; [`barrier`]: replies that wait for the invalidations of other nodes.
//! - [`survey`], [`subscriptions`]: the clients and subscribers of all nodes.

pub mod barrier;
pub mod broadcast;
pub mod subscriptions;
pub mod survey;
