//! `marline work`: offers a program, and runs it for the tasks of jobs.
//!
//! Each slot is a thread with a connection, which takes one task at a time. A further thread renews the leases of all
//! running tasks.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::directories::{Directories, TaskFile};
use super::input::Input;
use super::program::{self, Finished, Outcome, Program};
use super::queue::{Claim, Lease, Output, Queue, Task};
use super::replies::is_damaged_job;
use super::submit::start_reduce;
use super::{Failure, arguments, source, streams, texts};
use crate::client::builder::Builder;
use crate::client::error::Error;
use crate::machine::systemd;
use crate::tools::options::values::reject;
use crate::tools::{client_options, lock};

/// Time between two renewals of the leases.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// Output that is stored in one key.
const PART_BYTES: usize = 1 << 20;
/// Maximum length of the output of a task.
const OUTPUT_BYTES_MAX: u64 = 256 << 20;
/// Default time without progress.
const STALL_SECONDS: u64 = 600;
/// Most programs at the same time. Each takes five threads.
const SLOTS_MAX: u64 = 4096;
/// A task is set aside after this many workers have not reported on it, since it may have ended them.
const SILENT_WORKERS_MAX: u64 = 3;
/// The options for the inputs of tasks.
const INPUT_OPTIONS: &str = "directory private-files read-keys";
/// A worker waits for its cluster until it is stopped.
const PATIENCE: Duration = Duration::MAX;

/// What the slots of a worker share.
struct Worker {
    /// The name under which the program is offered.
    name: String,
    program: Program,
    config: Builder,
    /// Whether tasks of the default user may name keys, which are read with the permissions of the worker.
    reads_keys: bool,
    directories: Directories,
    /// No further task is taken.
    is_draining: Arc<AtomicBool>,
    /// Running programs are ended.
    is_stopped: Arc<AtomicBool>,
    /// By consumer: the lease of its task, and the flag that ends the program.
    running: Mutex<BTreeMap<String, (Lease, Arc<AtomicBool>)>>,
}

/// The input of a task that a worker runs.
struct Admitted {
    input: Input,
    /// The open file, if the input is a part of one.
    file: Option<TaskFile>,
}

/// Runs `marline work` until it is stopped.
pub(super) fn run(args: &[String]) -> Result<(), Failure> {
    let end = args
        .iter()
        .position(|arg| arg == "--")
        .unwrap_or(args.len());
    let matches = arguments::parse(&args[..end], &texts::WORK)?;
    let [name] = &matches.free[..] else {
        return Err(Failure::usage(
            "expected arguments: NAME [options] -- PROGRAM [argument ...]",
        ));
    };
    let program = args.get(end + 1..).unwrap_or_default().to_vec();
    if program.is_empty() {
        return Err(Failure::usage(
            "a program is missing: marline work NAME -- PROGRAM [argument ...]",
        ));
    }
    let ok_exits = matches.opt_str("ok-exit").unwrap_or_else(|| "0".to_owned());
    let ok_exits = ok_exits
        .split(',')
        .map(str::parse)
        .collect::<Result<_, _>>();
    let stall_limit = arguments::number(&matches, "stall-limit")?.unwrap_or(STALL_SECONDS);
    let program = Program {
        args: program,
        stall_limit: (stall_limit > 0).then(|| Duration::from_secs(stall_limit)),
        memory_bytes_max: arguments::size(&matches, "memory")?,
        ok_exits: ok_exits
            .map_err(|_| Failure::usage("--ok-exit: expected exit codes such as 0,1"))?,
        shows_messages: false,
        is_line_buffered: false,
        has_terminal: false,
    };
    program.check().map_err(Failure::usage)?;
    let processors = thread::available_parallelism().map_or(1, usize::from) as u64;
    let slots = arguments::number(&matches, "slots")?.map(|slots| slots.max(1));
    if slots > Some(SLOTS_MAX) {
        return Err(Failure::usage(format!(
            "--slots: at most {SLOTS_MAX} programs can run"
        )));
    }
    if let Some(source) = streams::options(&matches)? {
        reject(&matches, INPUT_OPTIONS, "has no effect with --stream").map_err(Failure::usage)?;
        return streams::run(name, source, program, arguments::client(&matches)?, slots);
    }
    let slots = slots.unwrap_or(processors);
    let directories = Directories::new(
        &matches.opt_strs("directory"),
        client_options::secret_files(&matches).map_err(Failure::usage)?,
        matches.opt_present("private-files"),
    );
    let directories = directories.map_err(Failure::usage)?;
    let worker = Worker {
        name: arguments::name(name)?,
        program,
        config: arguments::client(&matches)?,
        reads_keys: matches.opt_present("read-keys"),
        directories,
        is_draining: Arc::default(),
        is_stopped: Arc::default(),
        running: Mutex::default(),
    };
    worker.serve(slots)
}

impl Worker {
    fn serve(&self, slots: u64) -> Result<(), Failure> {
        let signals = Signals::new([SIGINT, SIGTERM])?;
        let handle = signals.handle();
        let mut queue = Queue::open(&self.config, &self.is_stopped, PATIENCE)?;
        queue.prepare(&self.name)?;
        queue.remove_old_consumers(&self.name)?;
        // Other workers and SQL recognise the log by this line: see `marline_reader::protected`.
        log::info!("offering '{}' with {slots} slots", self.name);
        systemd::notify("READY=1");
        let host = nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned());
        let host = host.unwrap_or_else(|_| "unknown".to_owned());
        let result = thread::scope(|scope| {
            scope.spawn(|| self.handle_signals(signals));
            let keeper = scope.spawn(|| self.renew());
            let slots = (1..=slots).map(|slot| {
                let consumer = format!("{host}:{}:{slot}", std::process::id());
                scope.spawn(move || {
                    let result = self.run_slot(&consumer);
                    // After an error that will not pass, the whole worker ends.
                    self.is_draining.store(true, Ordering::Relaxed);
                    result
                })
            });
            let slots: Vec<_> = slots.collect();
            let results = slots.into_iter().map(thread::ScopedJoinHandle::join);
            let results: Vec<_> = results.collect();
            self.is_draining.store(true, Ordering::Relaxed);
            self.is_stopped.store(true, Ordering::Relaxed);
            keeper.thread().unpark();
            handle.close();
            results
                .into_iter()
                .find_map(|result| result.unwrap_or(Ok(())).err())
        });
        result.map_or(Ok(()), |error| Err(error.into()))
    }

    /// The first signal lets running programs finish, the second one ends them.
    fn handle_signals(&self, mut signals: Signals) {
        for _ in signals.forever() {
            if self.is_draining.swap(true, Ordering::Relaxed) {
                self.is_stopped.store(true, Ordering::Relaxed);
                for (_, stop) in self.running().values() {
                    stop.store(true, Ordering::Relaxed);
                }
            } else if !self.running().is_empty() {
                log::warn!(
                    "finishing running tasks; a second signal ends them, and other workers repeat them"
                );
            }
        }
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<String, (Lease, Arc<AtomicBool>)>> {
        lock(&self.running)
    }

    fn connect(&self) -> Result<Queue, Error> {
        Queue::open_when_ready(&self.config, &self.is_stopped)
    }

    /// Renews the leases of running tasks, and ends programs whose task has another worker or was cancelled.
    fn renew(&self) {
        let mut queue = None;
        while !self.is_stopped.load(Ordering::Relaxed) {
            thread::park_timeout(RENEW_INTERVAL);
            let running: Vec<_> = self
                .running()
                .values()
                .map(|(lease, _)| lease.clone())
                .collect();
            if running.is_empty() {
                continue;
            }
            let renewed = match &mut queue {
                Some(queue) => Queue::renew(queue, &self.name, &running),
                None => match self.connect() {
                    Ok(connected) => queue.insert(connected).renew(&self.name, &running),
                    Err(error) => Err(error),
                },
            };
            match renewed {
                Ok(lost) => {
                    for (_, stop) in self
                        .running()
                        .values()
                        .filter(|(lease, _)| lost.contains(&lease.entry))
                    {
                        stop.store(true, Ordering::Relaxed);
                    }
                }
                Err(error) => log::warn!("cannot renew the leases of running tasks: {error}"),
            }
        }
    }

    fn run_slot(&self, consumer: &str) -> Result<(), Error> {
        let mut queue = self.connect()?;
        let mut next = None;
        while next.is_some() || !self.is_draining.load(Ordering::Relaxed) {
            let claim = match next.take() {
                Some(claim) => Some(claim),
                None => queue.take(&self.name, consumer)?,
            };
            let Some(claim) = claim else {
                continue;
            };
            if self.is_stopped.load(Ordering::Relaxed) {
                break;
            }
            let mut result = self.run_task(&claim, consumer, &mut queue);
            self.running().remove(consumer);
            // The owner of a job can overwrite its keys. Workers would then take the entry over for ever.
            if let Err(error @ Error::Rejected { text, .. }) = &result
                && is_damaged_job(text)
            {
                log::warn!("{error}");
                result = queue.abandon(&self.name, &claim).map(|()| None);
            }
            match result {
                // The lease ends, and the task is repeated.
                Err(error @ Error::Rejected { .. }) => log::error!("{error}"),
                result => next = result?,
            }
        }
        match self.is_stopped.load(Ordering::Relaxed) {
            // The consumer may have a task, which another worker takes over.
            true => Ok(()),
            false => queue.leave(&self.name, consumer),
        }
    }

    /// Returns the next entry if the cluster has assigned one.
    fn run_task(
        &self,
        claim: &Claim,
        consumer: &str,
        queue: &mut Queue,
    ) -> Result<Option<Claim>, Error> {
        let Some(task) = &queue.load(&self.name, claim)? else {
            return Ok(None);
        };
        let label = format!("{} task {}", task.job.as_str(), task.number);
        let Admitted { input, file } = match self.admit(task, claim) {
            Ok(admitted) => admitted,
            Err(error) => {
                log::warn!("{label}: {error}");
                let is_final = error.kind() == ErrorKind::InvalidData;
                queue.fail(task, consumer, &error.to_string(), b"", is_final)?;
                return Ok(None);
            }
        };
        if claim.silent_workers > 0 {
            log::warn!(
                "{label}: continuing for {}, which is silent",
                claim.previous
            );
        }
        let description = input.describe();
        log::debug!("{label}: {description}");
        let stop = Arc::new(AtomicBool::new(false));
        let lease = Lease {
            consumer: consumer.to_owned(),
            entry: task.entry.clone(),
            job: task.job.clone(),
        };
        self.running()
            .insert(consumer.to_owned(), (lease, Arc::clone(&stop)));
        let mut sink = Sink::new(task, queue);
        let (finished, is_final) = self.run_program(task, input, file, &mut sink, &stop);
        let output = sink.finish();
        match finished.outcome {
            Outcome::Success => {
                if !finished.stderr.is_empty() {
                    queue.log(task, &finished.stderr)?;
                }
                let is_draining = self.is_draining.load(Ordering::Relaxed);
                let consumer = if is_draining { "" } else { consumer };
                let (is_last, next) = queue.finish(task, &output, consumer)?;
                if is_last {
                    start_reduce(&task.job, queue)?;
                }
                return Ok(next);
            }
            Outcome::Failed(reason) => {
                let is_final = is_final || output.parts * PART_BYTES as u64 >= OUTPUT_BYTES_MAX;
                let last_line = last_line(&finished.stderr);
                let reason = format!("{description}: {reason}{last_line}");
                log::warn!("{label}: {reason}");
                queue.fail(task, consumer, &reason, &finished.stderr, is_final)?;
            }
            Outcome::Stopped => {
                log::info!("{label}: stopped");
                // A worker that was stopped does not wait for the cluster.
                if !self.is_stopped.load(Ordering::Relaxed)
                    && !queue.job(&task.job)?.is_some_and(|job| job.is_running())
                {
                    queue.remove_tasks(&task.job)?;
                }
            }
        }
        queue.discard(&task.job, &output)?;
        Ok(None)
    }

    /// Decides whether the program is started for a task, and opens its file. The owner of the job can store any input,
    /// and the worker would read it with its own permissions.
    ///
    /// # Errors
    /// The reason for the owner. With the kind [`ErrorKind::InvalidData`], no other attempt is made.
    fn admit(&self, task: &Task, claim: &Claim) -> io::Result<Admitted> {
        let refuse = |reason: &str| Err(io::Error::new(ErrorKind::InvalidData, reason));
        if claim.silent_workers >= SILENT_WORKERS_MAX {
            return refuse(&format!(
                "{} workers ended or were unreachable while they ran it, the last one: {}",
                claim.silent_workers, claim.previous
            ));
        }
        let input = Input::decode(&task.input).ok_or_else(|| {
            io::Error::other(
                "the worker has another version than the program that has started the job",
            )
        })?;
        let owner = task.job.owner();
        let may_read_keys = self.reads_keys && owner.is_default();
        let file = match &input {
            Input::Keys(_) | Input::Stream { .. } if !may_read_keys => {
                return refuse(
                    "the task names keys, which a worker reads only with --read-keys: upgrade marline map",
                );
            }
            Input::Results(job) if job.owner() != owner => {
                return refuse("the task names the results of another user");
            }
            // Before the program starts: it gets the path, and could open the file itself.
            Input::File(range) => Some(self.directories.open(&range.path).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", input.describe()))
            })?),
            Input::Lines(_) | Input::Keys(_) | Input::Stream { .. } | Input::Results(_) => None,
        };
        Ok(Admitted { input, file })
    }

    /// Returns also whether the input can never be read.
    fn run_program(
        &self,
        task: &Task,
        input: Input,
        file: Option<TaskFile>,
        sink: &mut Sink<'_>,
        stop: &Arc<AtomicBool>,
    ) -> (Finished, bool) {
        let mut environment = vec![
            ("MARLINE_JOB", task.job.as_str().to_owned()),
            ("MARLINE_TASK", task.number.to_string()),
            ("MARLINE_ATTEMPT", task.attempt.to_string()),
        ];
        if let Some(file) = &file {
            environment.push(("MARLINE_FILE", file.path.to_string_lossy().into_owned()));
        }
        let is_final = Arc::new(AtomicBool::new(false));
        let (config, is_invalid) = (self.config.clone(), Arc::clone(&is_final));
        let stopped = Arc::clone(stop);
        let write = move |stdin: &mut program::Input| {
            let connect = || Queue::open_when_ready(&config, &stopped).map_err(io::Error::other);
            let file = file.as_ref().map(|it| &it.file);
            let result = source::write(&input, file, connect, stdin);
            if result
                .as_ref()
                .is_err_and(|error| error.kind() == ErrorKind::InvalidData)
            {
                is_invalid.store(true, Ordering::Relaxed);
            }
            result
        };
        let finished = self
            .program
            .run(&environment, write, |bytes| sink.add(bytes), stop);
        (finished, is_final.load(Ordering::Relaxed))
    }
}

/// The last line of the messages of a program, after a separator.
fn last_line(messages: &[u8]) -> String {
    let text = String::from_utf8_lossy(messages);
    let line = text.lines().rev().find(|line| !line.trim().is_empty());
    line.map_or(String::new(), |line| format!(": {line:.200}"))
}

/// Stores the output of a task in parts, so that it need not fit into memory.
struct Sink<'q> {
    task: &'q Task,
    queue: &'q mut Queue,
    output: Output,
}

impl<'q> Sink<'q> {
    fn new(task: &'q Task, queue: &'q mut Queue) -> Sink<'q> {
        // Another attempt must not overwrite the parts of this one.
        let prefix = format!(
            "{}:{}:{:x}",
            task.job.as_str(),
            task.number,
            fastrand::u64(..)
        );
        let output = Output {
            prefix,
            ..Output::default()
        };
        Sink {
            task,
            queue,
            output,
        }
    }

    fn add(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.output.rest.extend_from_slice(bytes);
        while self.output.rest.len() > PART_BYTES {
            let Output {
                rest,
                prefix,
                parts,
            } = &mut self.output;
            if *parts * PART_BYTES as u64 >= OUTPUT_BYTES_MAX {
                let limit = OUTPUT_BYTES_MAX >> 20;
                return Err(format!(
                    "the output is longer than {limit} MiB: cut the input into smaller tasks (--split)"
                ));
            }
            let later = rest.split_off(PART_BYTES);
            let stored = self.queue.store_part(self.task, prefix, *parts, rest);
            stored.map_err(|error| format!("cannot store the output: {error}"))?;
            *parts += 1;
            *rest = later;
        }
        Ok(())
    }

    /// Returns the output, which ends with a complete line: outputs are joined.
    fn finish(mut self) -> Output {
        if self.output.rest.last().is_some_and(|last| *last != b'\n') {
            self.output.rest.push(b'\n');
        }
        self.output
    }
}
