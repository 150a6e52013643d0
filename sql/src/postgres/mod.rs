//! PostgreSQL's protocol.
//!
//! ```text
//!   psql ─▶ listener ─▶ session ─ AUTH, SQL … ─▶ node ─▶ query, catalog ─▶ rows ─▶ node ─▶ session ─▶ psql
//! ```
//!
//! Each connection has an ordinary session on the node, with the address of its client. So the node decides logins,
//! permissions and limits, and logs them. Parameters become literals before a query is sent there.

pub mod arrays;
pub mod catalog;
mod dialect;
mod link;
pub mod listener;
pub mod literals;
mod parameters;
mod relay;
pub mod rows;
mod session;
mod settings;
pub mod tls;
pub mod types;
pub mod values;
