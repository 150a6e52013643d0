//! Marline: a distributed key-value store and data processor that you drive by typing lines.
//!
//! The API consists of [`client`], [`reactor`], [`tls`] and [`wire::decode`]. The other modules are public
//! only for the binary and the tests: they are hidden here, and change without notice.
//!
//! The code is in six crates below `src/`, which `docs/internals/architecture.md` describes:
//!
//! ```text
//!   base ◀─ net ◀─ protocol ◀─ storage ◀─┬─ daemon   ◀─┬─ marline: main.rs, process/
//!                                        └─ programs ◀─┘
//! ```
//!
//! Each `lib.rs` imports the modules of lower crates, so that their paths begin with `crate::` too. It declares its own
//! modules by layers, from `// L1` up. A module imports only from lower layers, and from its own only if that is
//! declared `with cycles`; `tests/rust/layers.rs` fails on any other import.

#[doc(inline)]
pub use marline_net::{reactor, tls};
#[doc(inline)]
pub use marline_protocol::{client, wire};

#[doc(hidden)]
pub use marline_base::{config, date, machine, pulse, release, secrets, shared, testing, text};
#[doc(hidden)]
pub use marline_daemon::{cluster, engine, exec, features, node, server};
#[doc(hidden)]
pub use marline_programs::{balance, jobs, tools};
#[doc(hidden)]
pub use marline_protocol::{access, catalog, command, order, script, slot};
#[doc(hidden)]
pub use marline_storage::{directory, disk, loan, shard, store, topology};

// L1
#[doc(hidden)]
pub mod process;
