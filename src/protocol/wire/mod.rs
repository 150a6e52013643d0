//! The line protocol: parsers and encoders of requests and replies. `protocol.md` is the specification.
//!
//! - [`request`]: parses inline lines and RESP arrays into arguments, incrementally.
//! - [`reply`]: encodes reply values in four formats (RESP2, RESP3, line, JSON).
//! - [`decode`]: parses RESP replies, for clients; [`replies`]: only finds their ends.
//! - [`encode`]: encodes requests, for clients.
//! - [`quote`]: Redis's quoting of inline arguments, in both directions.
//! - [`http`]: HTTP/1.1 messages.
//! - [`opening`]: the first bytes of a connection: the header of a proxy, HTTP or commands.
//! - [`rdb`]: Redis's dumps and serialized values.
//! - [`number`]: integers, parsed exactly as Redis parses them.
//!
//! Deliberately absent: commands, keys and sockets.

pub mod decode;
#[doc(hidden)]
pub mod encode;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod number;
#[doc(hidden)]
pub mod opening;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod quote;
#[doc(hidden)]
pub mod rdb;
#[doc(hidden)]
pub mod replies;
#[doc(hidden)]
pub mod reply;
#[doc(hidden)]
pub mod request;
