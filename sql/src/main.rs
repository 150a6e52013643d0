//! The SQL engine of a Marline node.
//!
//! ```text
//!   client ──▶ node ◀── queries, results, keys ──▶ this process ──▶ those of the other nodes
//! ```
//!
//! A node starts this program beside itself and gives it its queries. DataFusion plans them, `datafusion-distributed`
//! spreads them over the engines of all nodes. Each reads the keys of the node beside it, and files that all nodes have.
//!
//! - [`node`], [`serving`]: the connection to the node. [`query`]: from the text of a query to its result.
//! - [`tables`]: what the names in a query stand for. [`files`], [`text`], [`parquet`], [`keys`], [`shards`]: reading
//!   them. [`shares`]: the replicas of a shard divide its keys. [`documents`]: fields as columns.
//! - [`syntax`], [`plan`], [`sift`]: what happens to a query before and after DataFusion plans it.
//!   [`rules`]: orders and conversions of columns. [`corrections`]: of wrong plans. [`errors`]: its messages.
//! - [`session`]: how DataFusion is set up for an attempt. [`functions`]: where the engine computes differently.
//! - [`typing`], [`zone`]: dialects and time zones. [`definitions`], [`columns`]: tables that users declare.
//! - [`postgres`]: PostgreSQL's protocol.
//! - [`cluster`], [`workers`]: the engines of the other nodes. [`output`]: formats of results. [`hashes`]: `INTO key:`.
//! - [`guard`]: which files a query may use. [`temporary`], [`spills`]: what exceeds the memory.
//! - [`limits`]: of this process. [`depth`]: of a statement.

mod channels;
mod cluster;
mod columns;
mod config;
mod corrections;
mod cut;
mod definitions;
mod depth;
mod dialects;
mod documents;
mod engine;
mod errors;
mod files;
mod functions;
mod gathered;
mod guard;
mod hashes;
mod instants;
mod keys;
mod laterals;
mod limits;
mod misfit;
mod node;
mod nominal;
mod orders;
mod output;
mod parquet;
mod partitions;
mod plan;
mod pool;
mod postgres;
mod query;
mod repeats;
mod request;
mod rules;
mod schema;
mod serving;
mod session;
mod shards;
mod shares;
mod sift;
mod source;
mod spills;
mod spreadsheet;
mod statement;
mod syntax;
mod tables;
mod temporary;
mod text;
mod typing;
mod undivided;
mod workers;
mod zone;

use std::error::Error;
use std::process::exit;
use std::sync::Arc;

use crate::engine::Engine;
use config::Config;

/// The stack of a thread of the runtime, in bytes: plans run recursively.
const STACK_BYTES: usize = 8 << 20;

fn main() {
    if let Err(error) = run() {
        eprintln!("marline-sql: {error}");
        exit(1);
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let config = Config::read()?;
    let watchdog = limits::start_watchdog(config.memory, config.memory_with_node);
    limits::apply()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()?;
    watchdog.send(runtime.handle().clone())?;
    runtime.block_on(async {
        let engine = Arc::new(Engine::new(config)?);
        postgres::listener::start(&engine).await?;
        for _ in 0..limits::SLOTS {
            tokio::spawn(serving::serve(Arc::clone(&engine)));
        }
        workers::serve(engine).await
    })
}
