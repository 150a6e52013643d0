//! Text files as tables: CSV, JSON and plain lines, each also compressed.
//!
//! ```text
//!   stored ─▶ marline_reader ─┬─▶ surveys ─▶ table          while the query is planned
//!                             └─▶ decoder: column ─▶ scan   while it runs
//! ```
//!
//! Types follow from a sample. No value is forced into them: one that does not fit ends the attempt, and the query is
//! planned again from all rows (see [`misfit`](crate::misfit)).
//!
//! The scan is not DataFusion's, because that one loses the compression on its way to another engine (its issue
//! 24180), has no estimate of the rows for the order of joins, and reports malformed rows without their file.

mod column;
pub mod conversion;
mod decoder;
pub mod scan;
pub mod stored;
mod surveys;
pub mod table;
pub mod types;
