//! Creates jobs and adds their tasks.

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use super::files::Decoding;
use super::input::{self, Input};
use super::job::{Job, JobId};
use super::queue::Queue;
use super::{Failure, blocks, source};
use crate::client::error::Error;
use crate::tools::unix_time;

/// Default length of a task.
const FILE_SPLIT: u64 = 64 << 20;
const STDIN_SPLIT: u64 = 1 << 20;
/// Longest task of stdin, keys or a stream, whose lines are stored in the cluster.
const STDIN_SPLIT_MAX: u64 = 16 << 20;
/// Such tasks that may wait: further input is read later.
const STDIN_TASKS_MAX: u64 = 64;
/// Tasks that are added at once.
const BATCH: usize = 200;
/// Interval at which the state of a job is read.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A job that was not started yet.
pub(super) struct NewJob {
    /// The name of the program.
    pub(super) name: String,
    pub(super) sources: Vec<String>,
    /// Length of a task in bytes; `None`: the default.
    pub(super) split: Option<u64>,
    pub(super) decoding: Decoding,
    /// The name of the program that gets all results.
    pub(super) reduce: Option<String>,
}

impl NewJob {
    /// Creates the job without tasks, and the one that gets its results.
    pub(super) fn create(&self, queue: &mut Queue) -> Result<JobId, Error> {
        let now = unix_time().as_millis() as u64;
        let owner = queue.owner()?;
        let job = JobId::new(&self.name, &owner);
        let input = self.sources.join(" ");
        let reduce = self.reduce.as_deref().map(|name| JobId::new(name, &owner));
        let mut fields = vec![("input", input.as_str())];
        if let Some(reduce) = &reduce {
            let input = format!("results of {}", job.as_str());
            queue.create(reduce, now, &[("input", &input)])?;
            fields.push(("reduce", reduce.as_str()));
        }
        queue.create(&job, now, &fields)?;
        Ok(job)
    }
}

/// The tasks of a new job.
pub(super) enum Plan {
    /// Inputs, and the length of a task with lines from the cluster.
    Known(Vec<Input>, u64),
    /// The lines of stdin, with the length of a task.
    Stdin(u64, Decoding),
}

impl Plan {
    /// Cuts the input of a job.
    pub(super) fn new(job: &NewJob, queue: &mut Queue) -> Result<Plan, Failure> {
        let lines_split = job.split.unwrap_or(STDIN_SPLIT);
        match &job.sources[..] {
            [source] if source == "-" => match lines_split {
                split @ ..=STDIN_SPLIT_MAX => Ok(Plan::Stdin(split, job.decoding)),
                _ => Err(Failure::usage("--split: a task of stdin has at most 16mb")),
            },
            sources => {
                let inputs = input::plan(
                    sources,
                    job.split.unwrap_or(FILE_SPLIT),
                    job.decoding,
                    queue,
                );
                let inputs = inputs.map_err(Failure::error)?;
                Ok(Plan::Known(inputs, lines_split.min(STDIN_SPLIT_MAX)))
            }
        }
    }

    /// Adds the tasks to the job. `connect` opens a connection that reads keys and streams.
    pub(super) fn submit(
        self,
        job: &JobId,
        queue: &mut Queue,
        connect: impl Fn() -> Result<Queue, Error>,
    ) -> Result<(), Failure> {
        let mut tasks = Tasks {
            job,
            queue,
            count: 0,
            lines: Vec::new(),
            split: 0,
        };
        match self {
            Plan::Known(inputs, split) => {
                tasks.split = split;
                let runs = inputs.chunk_by(|a, b| !a.names_keys() && !b.names_keys());
                for batch in runs.flat_map(|run| run.chunks(BATCH)) {
                    match batch {
                        [input] if input.names_keys() => tasks.copy(input, connect()?)?,
                        batch => drop(tasks.add(batch)?),
                    }
                }
            }
            Plan::Stdin(split, decoding) => {
                let mut added = Ok(true);
                let read = blocks::cut(io::stdin().lock(), split, decoding, |block| {
                    added = tasks.add_lines(block);
                    matches!(added, Ok(true))
                });
                added?;
                read.map_err(|error| Failure::error(format!("cannot read stdin: {error}")))?;
            }
        }
        queue.set(job, "planned", "1")?;
        start_reduce(job, queue)?;
        Ok(())
    }
}

/// Adds tasks to a job. Each write is a record; the records become tasks of about `split` bytes.
struct Tasks<'t> {
    job: &'t JobId,
    queue: &'t mut Queue,
    /// Number of tasks so far.
    count: u64,
    /// Lines that belong to no task yet.
    lines: Vec<u8>,
    split: u64,
}

impl Tasks<'_> {
    /// Returns false if the job is no longer running.
    fn add(&mut self, inputs: &[Input]) -> Result<bool, Error> {
        let encoded: Vec<Vec<u8>> = inputs.iter().map(Input::encode).collect();
        let is_running = self.queue.submit(self.job, self.count, &encoded)?;
        self.count += inputs.len() as u64;
        Ok(is_running)
    }

    /// As [`add`](Self::add), but waits while the cluster stores too many unfinished tasks.
    fn add_lines(&mut self, lines: Vec<u8>) -> Result<bool, Error> {
        while self.count >= STDIN_TASKS_MAX {
            let state = self.queue.job(self.job)?.unwrap_or_default();
            if self.count < STDIN_TASKS_MAX + finished(&state) || !state.is_running() {
                break;
            }
            thread::sleep(POLL_INTERVAL);
        }
        self.add(&[Input::Lines(lines)])
    }

    /// Reads keys with the permissions of this client, and adds their lines as tasks. A worker must not read them:
    /// it has other permissions.
    fn copy(&mut self, input: &Input, reader: Queue) -> Result<(), Failure> {
        let copied = source::write(input, None, || Ok(reader), self).and_then(|()| self.flush());
        copied.map_err(|error| Failure::error(format!("{}: {error}", input.describe())))
    }
}

impl Write for Tasks<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.lines.extend_from_slice(data);
        if self.lines.len() as u64 >= self.split {
            self.flush()?;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let lines = std::mem::take(&mut self.lines);
        match lines.is_empty() || self.add_lines(lines).map_err(io::Error::other)? {
            true => Ok(()),
            false => Err(io::Error::other("the job was cancelled")),
        }
    }
}

/// Number of tasks that are finished or set aside.
pub(super) fn finished(job: &Job) -> u64 {
    job.number("done") + job.number("failed")
}

/// Starts the job that has the results of a complete job as its input, if there is one. This can be repeated.
pub(super) fn start_reduce(job: &JobId, queue: &mut Queue) -> Result<(), Error> {
    let state = queue.job(job)?.unwrap_or_default();
    if let Some(reduce) = job.reduce(&state)
        && state.is_complete()
    {
        queue.submit(&reduce, 0, &[Input::Results(job.clone()).encode()])?;
        queue.set(&reduce, "planned", "1")?;
    }
    Ok(())
}
