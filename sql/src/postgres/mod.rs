//! PostgreSQL's protocol.
//!
//! ```text
//!   psql ─▶ listener ─▶ session ─ AUTH, SQL … ─▶ node ─▶ planner, query ─▶ rows ─▶ node ─▶ session ─▶ psql
//! ```
//!
//! Each connection has an ordinary session on the node, with the address of its client. So the node decides logins,
//! permissions and limits, and logs them. The parameters and the settings of the session travel with each query.

mod action;
mod arguments;
pub mod arrays;
pub mod catalog;
mod copy;
mod cursors;
mod inference;
mod link;
pub mod listener;
pub mod literals;
mod parameters;
mod places;
pub mod planner;
mod relay;
mod results;
pub mod rows;
mod session;
mod settings;
mod show;
pub mod tls;
pub mod types;
pub mod values;
mod variables;
pub mod wanted;
