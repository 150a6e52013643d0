//! A worker for the entries of a stream: what its slots share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::program::Program;
use super::retry::RetryingClient;
use crate::client::builder::Builder;

/// Maximum pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often a pause checks whether it has to end.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// See the module documentation.
pub(super) struct StreamWorker {
    /// Workers with the same name share the stream; also the name of the consumer group.
    pub(super) name: String,
    /// The key of the stream.
    pub(super) stream: String,
    /// The stream for the output; `None`: stdout.
    pub(super) into: Option<String>,
    pub(super) program: Program,
    /// For connections to the cluster.
    pub(super) config: Builder,
    /// Set by SIGINT and SIGTERM: the running programs are the last ones.
    pub(super) stop: Arc<AtomicBool>,
}

impl StreamWorker {
    /// A client that waits for the cluster until the worker is stopped.
    pub(super) fn client(&self) -> RetryingClient {
        RetryingClient::new(&self.config, &self.stop)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// Pauses between attempts: 1 s, 2 s, 4 s and so on.
pub(super) struct Pause(Duration);

impl Default for Pause {
    fn default() -> Pause {
        Pause(Duration::from_secs(1))
    }
}

impl Pause {
    /// Waits. Returns false as soon as `is_over` returns true.
    pub(super) fn wait(&mut self, is_over: impl Fn() -> bool) -> bool {
        let begun = Instant::now();
        while begun.elapsed() < self.0 {
            if is_over() {
                return false;
            }
            thread::sleep(CHECK_INTERVAL);
        }
        self.0 = (self.0 * 2).min(PAUSE_MAX);
        true
    }
}
