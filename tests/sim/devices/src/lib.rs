//! Simulated disks and secrets, with which tests run whole nodes in virtual time on [`marline_net::reactor::sim`]:
//! [`disk`] replaces the file system below the data directory, [`tls`] the secrets of encrypted connections. The code
//! above them is that of a real node.

pub mod disk;
pub mod failpoints;
pub mod net;
pub mod tls;
