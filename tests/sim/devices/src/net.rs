//! The simulated network of [`marline_net::reactor::sim`], beside the simulated disks.

use marline_net::reactor::sim;

/// Maximum drift of a monotonic clock, in parts per million.
pub const DRIFT_MAX_PPM: i32 = sim::DRIFT_MAX_PPM;
/// Behaviour of the network.
pub type Faults = sim::Faults;
/// The backend of one node.
pub type SimBackend = sim::SimBackend;
/// A network and its clock.
pub type SimNet = sim::SimNet;
