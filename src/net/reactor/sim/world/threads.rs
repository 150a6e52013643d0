//! The threads of a node: the time that its turns, its jobs and its lookups of names take.

use std::io::ErrorKind;
use std::net::SocketAddr;

use super::{Event, World};
use crate::reactor::backend::{Job, Lane};
use crate::reactor::timer::Nanos;

/// One of this many steps takes [`LONG_STEP_FACTOR`] times as long.
const LONG_STEP_RARITY: u32 = 2_000;
const LONG_STEP_FACTOR: u64 = 1_000;

impl World {
    /// The network time that a node has reached.
    pub(crate) fn now_of(&self, node: usize) -> Nanos {
        self.now.max(self.nodes[node].busy_until)
    }

    /// Reads the monotonic clock for the code of a node, which may have taken time.
    pub(crate) fn read_clock(&mut self, node: usize) -> Nanos {
        let (mut now, state) = (self.now_of(node), &mut self.nodes[node]);
        if let Some(before_stall) = state.stalled_clock.take_if(|_| state.is_in_turn) {
            return before_stall;
        }
        if state.step_time_max_ns > 0 && state.is_in_turn {
            let factor = match self.rng.u32(..LONG_STEP_RARITY) {
                0 => LONG_STEP_FACTOR,
                _ => 1,
            };
            now += self.rng.u64(..=state.step_time_max_ns * factor);
            state.busy_until = now;
        }
        state.clock.read(now)
    }

    /// Resolves a name. If the name server is silent, the next job of the node, which is the lookup, waits for it.
    pub(crate) fn look_up(
        &mut self,
        node: usize,
        name: &str,
    ) -> Result<Vec<SocketAddr>, ErrorKind> {
        if let Some(timeout) = self.lookup_timeout_ns {
            self.count("unanswered lookup");
            self.nodes[node].next_job_blocks_ns = timeout;
            return Err(ErrorKind::TimedOut);
        }
        self.names.get(name).cloned().ok_or(ErrorKind::NotFound)
    }

    /// Schedules a job that reads from the disk, on a thread of its own.
    pub(crate) fn spawn_read(&mut self, node: usize, job: Job) {
        self.nodes[node].next_job_blocks_ns = self.nodes[node].read_delay_ns;
        self.spawn(node, None, job);
    }

    /// Schedules a job. Without a lane, it has a thread of its own.
    pub(crate) fn spawn(&mut self, node: usize, lane: Option<Lane>, job: Job) {
        let (now, is_stalled) = (self.now_of(node), self.stalls(node));
        let state = &mut self.nodes[node];
        let longest = state.job_delay_max_ns;
        let delay = self
            .rng
            .u64(0..=longest.unwrap_or(self.faults.job_delay_max_ns));
        let blocks = std::mem::take(&mut state.next_job_blocks_ns);
        let at = match lane {
            None => now + delay + blocks,
            Some(Lane::Pool) => {
                // Only a job that blocks keeps others waiting.
                state.pool_free_at.sort_unstable();
                let free_at = &mut state.pool_free_at[0];
                *free_at = now.max(*free_at) + blocks;
                *free_at + delay
            }
            Some(Lane::Disk) => {
                // Disk jobs finish in order.
                state.disk_free_at = now.max(state.disk_free_at) + delay + state.disk_delay_ns;
                state.disk_free_at
            }
        };
        let incarnation = state.incarnation;
        if is_stalled && lane == Some(Lane::Disk) {
            self.count("stalled job");
        }
        self.queue.push(
            at,
            Event::Job {
                node,
                incarnation,
                job,
            },
        );
    }
}
