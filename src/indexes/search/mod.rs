//! The `FT.*` commands of Redis 8.8 on hashes and JSON documents.
//!
//! ```text
//!   FT.CREATE ─▶ catalog ─▶ definition
//!   changed keys ─▶ index: tail ─ jobs ─▶ segments
//!                     └─▶ view ─▶ request: query ─▶ matching ─▶ ranking ─▶ pipeline ─▶ reply
//! ```
//!
//! A reply depends only on the documents of its views, and not on their division into shards and segments: statistics
//! count live documents, sums have a fixed order, and ties are ordered by key. Only a graph may miss a neighbour.

mod aggregate;
pub mod build_bound;
mod candidates;
pub mod catalog;
mod cell;
mod clauses;
mod codes;
pub mod cold;
mod columns;
pub mod definition;
pub mod dictionaries;
pub mod document;
mod encoding;
pub mod error;
mod exchange;
mod explanation;
mod expression;
mod extraction;
mod fetching;
mod functions;
mod grammar;
pub mod graph;
pub mod graphs;
mod highlighting;
mod hybrid;
pub mod index;
mod info;
mod lexer;
pub mod limits;
mod linking;
mod loading;
pub mod long_documents;
mod lookup;
pub mod manner;
mod matching;
pub mod memory;
mod nearest;
mod options;
mod origin;
mod pages;
mod part;
mod pattern;
mod pipeline;
mod plan;
mod postings;
pub mod profile;
mod proximity;
mod query;
mod ranking;
mod reducers;
pub mod request;
pub mod results;
mod revisions;
mod schema;
mod scoring;
mod segment;
mod simd;
mod sort_ranks;
mod spelling;
mod steps;
pub mod synonyms;
pub mod tail;
mod terms;
#[cfg(test)]
mod tests;
mod text;
mod texts;
mod tokenizer;
mod vector;
mod vectors;
mod walk;
mod words;
