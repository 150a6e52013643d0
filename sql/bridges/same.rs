//! A newer release of a crate under the version number of an older one. `sql/Cargo.toml` has the reason.

pub use newer::*;
