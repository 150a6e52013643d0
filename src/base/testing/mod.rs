//! Code that exists for tests only: [`failpoint`] stops a node at a named place, [`buggify`] replaces constants.
//!
//! Product code contains single calls without logic; a release build compiles both to nothing.

pub mod buggify;
pub mod failpoint;
