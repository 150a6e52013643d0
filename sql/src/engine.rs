//! What all queries of an engine share.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use datafusion::common::Result;
use datafusion::execution::memory_pool::FairSpillPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion_distributed::Worker;

use crate::channels::Channels;
use crate::config::Config;
use crate::postgres::tls::Certificates;

/// What all queries share.
pub struct Engine {
    /// The configuration from the node.
    pub config: Config,
    /// Memory and files for operations that exceed it.
    pub runtime: Arc<RuntimeEnv>,
    /// Connections to the other engines.
    pub channels: Channels,
    /// TLS for clients of PostgreSQL's protocol.
    pub certificates: Certificates,
    /// What runs the tasks of this engine, for queries from anywhere.
    pub worker: OnceLock<Worker>,
}

impl Engine {
    /// An engine without queries. Operators that sort and group may use two thirds of the memory.
    ///
    /// # Errors
    /// A file for TLS cannot be read.
    pub fn new(config: Config) -> Result<Engine, Box<dyn Error>> {
        let pool = FairSpillPool::new(config.memory / 3 * 2);
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(pool))
            .with_temp_file_path(&config.directory)
            .with_max_temp_directory_size(config.disk_bytes());
        Ok(Engine {
            runtime: runtime.build_arc()?,
            channels: Channels::new(&config)?,
            certificates: Certificates::new(&config)?,
            worker: OnceLock::new(),
            config,
        })
    }
}
