//! Text files as tables: CSV, JSON and plain lines, each also compressed.
//!
//! ```text
//!   bytes ─▶ input ─▶ csv, json ─▶ records ─┬─▶ survey: profile ─▶ chooser   while the query is planned
//!                        ▲ sniff            └─▶ decoder: column ─▶ scan      while it runs
//! ```
//!
//! Types follow from a sample. No value is forced into them: one that does not fit ends the attempt, and the query is
//! planned again from all rows (see [`misfit`](crate::misfit)).
//!
//! The scan is not DataFusion's, because that one loses the compression on its way to another engine (its issue
//! 24180), has no estimate of the rows for the order of joins, and reports malformed rows without their file.

mod buffer;
mod chooser;
mod column;
pub mod conversion;
mod csv;
mod decoder;
pub mod form;
pub mod input;
mod json;
mod kind;
mod margins;
mod naming;
pub mod options;
mod profile;
mod records;
pub mod scan;
mod sniff;
mod sums;
mod survey;
pub mod table;
mod totals;
pub mod values;
