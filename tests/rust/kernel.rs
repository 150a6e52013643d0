//! Tests that expect the kernel to release a socket or a file lock as soon as it is closed.
//!
//! A child process holds copies of all descriptors between `fork` and `exec`, so no test here may start one.

mod tools {
    mod offline;
}
