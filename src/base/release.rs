//! The version of this program, and the commit that it was built from.

use std::sync::OnceLock;

/// It rises with each new version of the file format or of the protocol between nodes.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Only the binary sets it, so that simulated runs do not depend on it.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit, at the start of the process.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The first digits of the commit, or `unknown`.
pub fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// Both as one text: `0.2.0 (1a2b3c4d)`.
pub fn name() -> String {
    format!("{VERSION} ({})", commit())
}
