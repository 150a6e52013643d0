//! What all queries of an engine share.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use datafusion::common::{Result, plan_err};
use datafusion::execution::DiskManager;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion_distributed::Worker;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::channels::Channels;
use crate::config::Config;
use crate::pool::Pool;
use crate::postgres::tls::Certificates;
use crate::spills::Spills;

/// The memory of a statement that runs without a reservation.
const SHORT_BYTES_MAX: usize = 2 << 20;
/// The memory of an engine without long statements.
const BASE_BYTES: usize = 24 << 20;

fn planning_kibibytes(config: &Config) -> u32 {
    u32::try_from(config.memory.saturating_sub(BASE_BYTES) >> 10).unwrap_or(u32::MAX)
}

/// What all queries share.
pub struct Engine {
    /// The configuration from the node.
    pub config: Config,
    /// Memory and files for operations that exceed it.
    pub runtime: Arc<RuntimeEnv>,
    /// The kibibytes for long statements, which DataFusion does not count.
    planning: Arc<Semaphore>,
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
        let pool = Pool::new(config.memory / 3 * 2);
        let spills = Arc::new(Spills::new(&config));
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(pool))
            .with_disk_manager_builder(DiskManager::builder().with_temp_file_factory(spills));
        Ok(Engine {
            runtime: runtime.build_arc()?,
            channels: Channels::new(&config)?,
            certificates: Certificates::new(&config)?,
            planning: Arc::new(Semaphore::new(planning_kibibytes(&config) as usize)),
            worker: OnceLock::new(),
            config,
        })
    }

    /// Waits until a statement that takes so many bytes fits beside the other long ones. A short one never waits.
    ///
    /// # Errors
    /// It would not fit alone.
    pub async fn reserve_for_planning(&self, bytes: usize) -> Result<Option<OwnedSemaphorePermit>> {
        let kibibytes = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
        if kibibytes > planning_kibibytes(&self.config) {
            return plan_err!(
                "the query needs more than sql-memory: its text takes about {} MiB to plan; shorten it, or compute it in steps",
                bytes >> 20
            );
        }
        if bytes <= SHORT_BYTES_MAX {
            return Ok(None);
        }
        let permit = Arc::clone(&self.planning).acquire_many_owned(kibibytes);
        Ok(Some(permit.await.expect("the semaphore is never closed")))
    }
}
