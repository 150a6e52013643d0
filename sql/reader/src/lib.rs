//! Reads CSV, JSON and plain lines as people and programs save them.
//!
//! ```text
//!   file ─▶ input ─▶ csv, json ─▶ records ─▶ survey: profile ─▶ chooser ─▶ kind, meaning
//!                       ▲ sniff
//! ```
//!
//! The layout of a file and the types of its columns follow from its bytes and the [`options`], never from a query.
//! [`raw`] divides CSV for jobs, which get its rows as they are written.
//! [`protected`] recognises the files that are no input, because they have stored data or secrets.

mod buffer;
pub mod chooser;
pub mod copies;
mod csv;
pub mod file;
mod form;
pub mod input;
pub mod json;
pub mod kind;
pub mod margins;
pub mod meaning;
pub mod naming;
pub mod options;
pub mod profile;
pub mod protected;
pub mod raw;
pub mod reading;
pub mod records;
mod sniff;
mod sums;
pub mod survey;
mod totals;
pub mod values;

#[cfg(test)]
extern crate self as marline_reader;
#[cfg(test)]
mod tests;
