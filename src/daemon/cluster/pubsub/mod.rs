//! Messages for the clients of all nodes.
//!
//! - [`broadcast`]: PUBLISH; [`barrier`]: replies that wait for the invalidations of other nodes.
//! - [`survey`], [`subscriptions`]: the clients and subscribers of all nodes.
//! - [`gaps`]: messages that were lost; [`takeover`]: a balancer moves a subscriber without a gap.

pub mod barrier;
pub mod broadcast;
pub mod gaps;
pub mod subscriptions;
pub mod survey;
pub mod takeover;
