//! The results of a job in the order of its tasks, while they arrive in any order.

use std::collections::BTreeMap;
use std::io::{self, Write};

use super::job::JobId;
use super::queue::{Output, Queue, TaskResult};
use crate::client::error::Error;

/// Reads the results of a job.
#[derive(Debug)]
pub(super) struct Results {
    job: JobId,
    /// The number of the next task.
    next: u64,
    /// The last entry that was read.
    after: String,
    /// Later results by their task. Only their entries are kept: outputs can be long.
    early: BTreeMap<u64, String>,
    /// Number of results that have arrived.
    arrived: u64,
}

impl Results {
    pub(super) fn new(job: &JobId) -> Results {
        Results {
            job: job.clone(),
            next: 0,
            after: "0".to_owned(),
            early: BTreeMap::new(),
            arrived: 0,
        }
    }

    /// The number of the next task.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// Number of results that have arrived, in any order.
    pub(super) fn arrived(&self) -> u64 {
        self.arrived
    }

    /// Returns the result of the next task, or `None` if it has not arrived within about a second.
    pub(super) fn wait(&mut self, queue: &mut Queue) -> Result<Option<TaskResult>, Error> {
        if let Some(entry) = self.early.remove(&self.next) {
            let result = queue.result(&self.job, &entry)?;
            // Without a result, the task is being repeated.
            self.next += u64::from(result.is_some());
            return Ok(result);
        }
        let mut found = None;
        for result in queue.results(&self.job, &self.after)? {
            self.arrived += 1;
            self.after.clone_from(&result.entry);
            match result.task == self.next && found.is_none() {
                true => found = Some(result),
                false => drop(self.early.insert(result.task, result.entry)),
            }
        }
        self.next += u64::from(found.is_some());
        Ok(found)
    }

    /// Writes an output, which ends with a complete line.
    ///
    /// # Errors
    /// The output has expired, or `out` fails.
    pub(super) fn write(
        &self,
        output: &Output,
        queue: &mut Queue,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        for number in 0..output.parts {
            let part = queue
                .part(&self.job, output, number)
                .map_err(io::Error::other)?;
            let part = part.ok_or_else(|| {
                io::Error::other("the output of a task has expired: start the job again")
            })?;
            out.write_all(&part)?;
        }
        out.write_all(&output.rest)
    }
}
