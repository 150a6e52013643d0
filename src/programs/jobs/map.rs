//! `marline map`: cuts an input into tasks for an offered program, and prints the results in the order of the input.
//!
//! One thread adds the tasks while another one reads the results, so that stdin may be endless.

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use getopts::Matches;
use indicatif::ProgressBar;
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;

use super::files::Decoding;
use super::job::{Job, JobId};
use super::keys::KeyWriter;
use super::manage::{failures, find};
use super::queue::Queue;
use super::results::Results;
use super::submit::{NewJob, POLL_INTERVAL, Plan, finished, start_reduce};
use super::{EXIT_CONNECT, EXIT_INTERRUPTED, Failure, arguments, texts};
use crate::client::builder::Builder;
use crate::client::error::Error;
use crate::tools::files::{self, Replacement};
use crate::tools::output::{counted, print_error_line, progress_bar};

/// How long a cluster that does not answer is waited for.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time without a worker after which a warning is printed.
const WORKERLESS_TIME: Duration = Duration::from_secs(3);
/// Time between two such messages.
const WORKERLESS_PAUSE: Duration = Duration::from_secs(60);
const TEMPLATE: &str = "{bar:30} {pos}/{len} tasks, {elapsed}, {eta} left  {msg}";

/// Where the results go.
enum Target {
    Stdout(io::Stdout),
    File(Replacement, PathBuf),
    Keys(Box<KeyWriter>),
}

impl Target {
    fn new(matches: &Matches, config: &Builder) -> Result<Target, Failure> {
        match (matches.opt_str("output"), matches.opt_str("into")) {
            (Some(_), Some(_)) => Err(Failure::usage("--output cannot be combined with --into")),
            (Some(path), None) => {
                let path = PathBuf::from(path);
                let file = Replacement::begin(&path).map_err(|error| unwritable(&path, &error))?;
                Ok(Target::File(file, path))
            }
            (None, Some(prefix)) => Ok(Target::Keys(Box::new(KeyWriter::new(&prefix, config)?))),
            (None, None) => Ok(Target::Stdout(io::stdout())),
        }
    }

    /// The results are complete: gives a file its content.
    fn finish(self) -> Result<(), Failure> {
        match self {
            Target::File(file, path) => file.finish().map_err(|error| unwritable(&path, &error)),
            Target::Stdout(_) | Target::Keys(_) => Ok(()),
        }
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Target::Stdout(out) => out,
            Target::File(out, _) => out,
            Target::Keys(out) => out,
        }
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("cannot write {}: {error}", path.display()))
}

/// Runs `marline map`.
pub(super) fn run(args: &[String]) -> Result<(), Failure> {
    let matches = arguments::parse(args, &texts::MAP)?;
    let request = Request::new(&matches)?;
    let config = arguments::client(&matches)?;
    // Before Ctrl-C is caught: a named pipe waits for its reader.
    let mut target = Target::new(&matches, &config)?;
    let interrupt = interrupt_flag()?;
    let mut queue = Queue::open(&config, &interrupt, PATIENCE)?;
    let (job, submission) = start(request, &config, &interrupt, &mut queue)?;
    let mut map = Map {
        job,
        queue,
        interrupt,
        bar: progress_bar(Some(0), TEMPLATE),
        submission,
        workerless: None,
    };
    let result = map.run(&mut target);
    map.bar.finish_and_clear();
    result.map_err(|failure| match failure {
        Failure::Exit(EXIT_CONNECT, reason) => {
            Failure::Exit(EXIT_CONNECT, format!("{reason}\n{}", continues(&map.job)))
        }
        failure => failure,
    })?;
    target.finish().map_err(|failure| match failure {
        Failure::Exit(code, reason) => {
            Failure::Exit(code, format!("{reason}. {}", continues(&map.job)))
        }
        failure => failure,
    })?;
    // Without this, the results expire.
    if let Err(error) = map.forget() {
        log::warn!("cannot delete the results of {}: {error}", map.job.as_str());
    }
    Ok(())
}

/// The thread that adds the tasks of a job.
type Submission = JoinHandle<Result<(), Failure>>;

/// Starts the job, unless it was started before.
fn start(
    request: Request,
    config: &Builder,
    interrupt: &Arc<AtomicBool>,
    queue: &mut Queue,
) -> Result<(JobId, Option<Submission>), Failure> {
    let new = match request {
        Request::Start(new) => new,
        Request::Resume(job) => return Ok((job, None)),
    };
    let plan = Plan::new(&new, queue)?;
    let job = new.create(queue)?;
    let (id, mut queue) = (job.clone(), Queue::open(config, interrupt, PATIENCE)?);
    let (config, interrupt) = (config.clone(), Arc::clone(interrupt));
    let connect = move || Queue::open(&config, &interrupt, PATIENCE);
    let submission = thread::spawn(move || plan.submit(&id, &mut queue, connect));
    Ok((job, Some(submission)))
}

/// The flag that Ctrl-C sets. The second Ctrl-C ends the process at once.
fn interrupt_flag() -> io::Result<Arc<AtomicBool>> {
    let flag = Arc::new(AtomicBool::new(false));
    let (mut signals, is_set) = (Signals::new([SIGINT])?, Arc::clone(&flag));
    thread::spawn(move || {
        for _ in &mut signals {
            if is_set.swap(true, Ordering::Relaxed) {
                files::clean_up(|| signal_hook::low_level::exit(EXIT_INTERRUPTED));
            }
        }
    });
    Ok(flag)
}

/// Which results to wait for.
enum Request {
    Start(NewJob),
    Resume(JobId),
}

impl Request {
    fn new(matches: &Matches) -> Result<Request, Failure> {
        let is_new = ["input", "reduce", "split", "header", "header-rows", "raw"]
            .iter()
            .any(|name| matches.opt_present(name));
        match (matches.opt_str("resume"), &matches.free[..]) {
            (Some(id), []) if !is_new => JobId::parse(&id)
                .map(Request::Resume)
                .map_err(Failure::usage),
            (Some(_), _) => Err(Failure::usage(
                "--resume cannot be combined with NAME, --input, --split, --header, --raw or --reduce",
            )),
            // A shell may have replaced a pattern by several names, of which only the first one belongs to --input.
            (None, [name, more @ ..]) if matches.opt_present("input") => {
                let sources = [matches.opt_strs("input").as_slice(), more].concat();
                Ok(Request::Start(NewJob {
                    name: arguments::name(name)?,
                    decoding: decoding(matches, &sources)?,
                    sources,
                    split: arguments::size(matches, "split")?,
                    reduce: matches
                        .opt_str("reduce")
                        .map(|name| arguments::name(&name))
                        .transpose()?,
                }))
            }
            (None, _) => Err(Failure::usage(
                "expected arguments: NAME --input SOURCE, or --resume ID",
            )),
        }
    }
}

fn decoding(matches: &Matches, sources: &[String]) -> Result<Decoding, Failure> {
    let is_in_cluster = |source: &String| {
        matches!(
            source.split_once(':'),
            Some(("keys" | "strings" | "stream", _))
        )
    };
    let rows = arguments::number(matches, "header-rows")?;
    let has_header = rows.is_some() || matches.opt_present("header");
    match (has_header, matches.opt_present("raw")) {
        (false, false) => Ok(Decoding::Text),
        _ if sources.iter().any(is_in_cluster) => Err(Failure::usage(
            "--header and --raw are for files and stdin, not for keys:, strings: and stream:",
        )),
        (false, true) => Ok(Decoding::Raw),
        (true, true) => Err(Failure::usage("--header cannot be combined with --raw")),
        (true, false) if rows == Some(0) => Err(Failure::usage(
            "--header-rows: a header has at least one row",
        )),
        (true, false) => Ok(Decoding::WithHeader(rows)),
    }
}

/// A job whose results are awaited.
struct Map {
    job: JobId,
    queue: Queue,
    interrupt: Arc<AtomicBool>,
    bar: ProgressBar,
    /// The thread that adds the tasks, until it has ended.
    submission: Option<Submission>,
    /// Since when there is no worker.
    workerless: Option<Instant>,
}

impl Map {
    fn run(&mut self, target: &mut Target) -> Result<(), Failure> {
        let state = self.state(&self.job.clone())?;
        if self.submission.is_none() && !state.is_planned() {
            let job = self.job.as_str();
            return Err(Failure::error(format!(
                "{job} has no complete input, because the command that started it has ended: marline jobs cancel {job}"
            )));
        }
        self.print(&format!("{} is running", self.job.as_str()));
        let reduce = self.job.reduce(&state);
        if let Some(reduce) = &reduce {
            self.wait(&self.job.clone())?;
            start_reduce(&self.job, &mut self.queue)?;
            self.bar
                .set_message(format!("{} is running", reduce.as_str()));
        }
        let source = reduce.unwrap_or_else(|| self.job.clone());
        if let Target::Keys(keys) = target {
            // Either all results become keys or none.
            self.wait(&source)?;
            self.deliver(&source, keys)?;
            keys.begin_storing()?;
        }
        self.deliver(&source, target.writer())
    }

    /// The state of a job that is running.
    fn state(&mut self, job: &JobId) -> Result<Job, Failure> {
        let id = job.as_str();
        match find(job, &mut self.queue)? {
            state if state.is_running() => Ok(state),
            state if state.is_cancelled() => Err(Failure::error(format!("{id} was cancelled"))),
            _ => Err(Failure::error(format!(
                "the results of {id} were already delivered"
            ))),
        }
    }

    /// Waits until every task of a job has a result.
    fn wait(&mut self, job: &JobId) -> Result<(), Failure> {
        loop {
            self.check()?;
            let state = self.state(job)?;
            self.show(job, &state)?;
            if state.is_planned() && finished(&state) == state.number("tasks") {
                return match state.number("failed") {
                    0 => Ok(()),
                    failed => {
                        for (task, reason) in failures(job, &state, &mut self.queue)? {
                            self.print(&format!("task {task} has failed: {reason}"));
                        }
                        Err(incomplete(&self.job, job, failed))
                    }
                };
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Writes the results of a job in the order of its tasks, as they arrive.
    fn deliver(&mut self, job: &JobId, target: &mut dyn Write) -> Result<(), Failure> {
        let mut results = Results::new(job);
        let (mut state, mut failed) = (Job::default(), 0);
        loop {
            self.check()?;
            let result = results.wait(&mut self.queue)?;
            let is_idle = result.is_none();
            match result.map(|result| (result.task, result.output)) {
                Some((_, Ok(output))) => {
                    let written = results
                        .write(&output, &mut self.queue, target)
                        .and_then(|()| target.flush());
                    written.map_err(|error| self.undelivered(&error))?;
                }
                Some((task, Err(reason))) => {
                    failed += 1;
                    self.print(&format!("task {task} has failed: {reason}"));
                }
                None => {}
            }
            if is_idle || results.next() >= state.number("tasks") {
                state = self.state(job)?;
                self.show(job, &state)?;
            }
            self.bar.set_position(results.arrived());
            if state.is_planned() && results.next() == state.number("tasks") {
                return match failed {
                    0 => Ok(()),
                    _ => Err(incomplete(&self.job, job, failed)),
                };
            }
        }
    }

    /// Checks for Ctrl-C, and for an error of the thread that adds the tasks.
    fn check(&mut self) -> Result<(), Failure> {
        if self
            .submission
            .as_ref()
            .is_some_and(JoinHandle::is_finished)
            && let Some(submission) = self.submission.take()
        {
            let result = submission.join();
            let result = result
                .unwrap_or_else(|_| Err(Failure::error("the input could not be cut into tasks")));
            if let Err(failure) = result {
                self.queue.cancel(&self.job)?;
                return Err(failure);
            }
        }
        if !self.interrupt.load(Ordering::Relaxed) {
            return Ok(());
        }
        let job = self.job.as_str();
        if self.submission.is_some() {
            let message =
                format!("interrupted: {job} was cancelled, because its input is incomplete");
            self.queue.cancel(&self.job)?;
            return Err(Failure::Exit(EXIT_INTERRUPTED, message));
        }
        Err(Failure::Exit(
            EXIT_INTERRUPTED,
            format!("interrupted. {}", continues(&self.job)),
        ))
    }

    /// Shows the progress, and prints a warning if no worker offers the program.
    fn show(&mut self, job: &JobId, state: &Job) -> Result<(), Failure> {
        self.bar.set_length(state.number("tasks"));
        self.bar.set_position(finished(state));
        let is_waiting = state.number("tasks") > finished(state);
        let since = *self.workerless.get_or_insert_with(Instant::now);
        if since.elapsed() >= WORKERLESS_TIME {
            self.workerless = None;
            if is_waiting && !self.queue.has_workers(job.program())? {
                let name = job.program();
                self.print(&format!(
                    "no worker offers '{name}'. Start one: marline work {name} -- PROGRAM"
                ));
                self.workerless = Some(Instant::now() + WORKERLESS_PAUSE);
            }
        }
        Ok(())
    }

    /// Prints a message above the progress bar.
    fn print(&self, message: &str) {
        let line = format!("marline map: {message}");
        self.bar.suspend(|| print_error_line(line.as_bytes()));
    }

    fn undelivered(&self, error: &io::Error) -> Failure {
        let reason = match error.kind() {
            ErrorKind::BrokenPipe => "the reader of the results has ended".to_owned(),
            _ => format!("cannot write the results: {error}"),
        };
        Failure::error(format!("{reason}. {}", continues(&self.job)))
    }

    /// Deletes the results after they were delivered.
    fn forget(&mut self) -> Result<(), Error> {
        let state = self.queue.job(&self.job)?.unwrap_or_default();
        for job in [Some(self.job.clone()), self.job.reduce(&state)]
            .into_iter()
            .flatten()
        {
            self.queue.conclude(&job)?;
        }
        Ok(())
    }
}

fn continues(job: &JobId) -> String {
    let job = job.as_str();
    format!(
        "{job} continues.\nFor its results: marline map --resume {job}\nTo end it: marline jobs cancel {job}"
    )
}

/// The error for a job whose tasks were set aside. `job` is the one that was started, or the one that gets its results.
fn incomplete(started: &JobId, job: &JobId, failed: u64) -> Failure {
    let (started, job) = (started.as_str(), job.as_str());
    Failure::error(format!(
        "{} failed. The messages of the program: marline jobs log {job}\n\
         To repeat them: marline jobs retry {job}, then for all results: marline map --resume {started}",
        counted(failed, "task")
    ))
}
