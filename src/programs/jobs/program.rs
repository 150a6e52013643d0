//! Runs a program with an input and an output, within limits.
//!
//! stdin, stdout and stderr are served at the same time, so that neither a program that prints before it reads nor one
//! that floods stderr can block. A program that ends before it has read all of its input, such as `head -1`, succeeds.
//! The output is complete when the program has ended and its stdout is closed, as in `$(…)` of a shell: a background
//! process can delay that.
//!
//! A program runs in a process group of its own. The group is ended after the program, when it is stopped, when it
//! makes no progress, and, by a small shell process, when this process dies: SIGTERM first, SIGKILL 5 s later.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{WaitId, WaitIdOptions, waitid};

use super::buffering::{self, Bursts, Printed};
use super::terminal;
use crate::tools::lock;

/// Length of the end of stderr that is kept.
pub const STDERR_BYTES_MAX: usize = 64 << 10;
/// Time between SIGTERM and SIGKILL.
const TERMINATION_TIME: Duration = Duration::from_secs(5);
/// Interval at which limits and the request to stop are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Output that is read at once: more than a pipe or a terminal holds.
const READ_BYTES: usize = 128 << 10;
/// Number of events, each with up to [`READ_BYTES`] of output, that may wait for the caller.
const EVENTS_MAX: usize = 8;
/// Limits the address space, in KiB, and becomes the program.
const LIMIT_SCRIPT: &str = "ulimit -v \"$0\" && exec \"$@\"";
/// Each line lists the running process groups. The last ones are ended when the writer has died.
const GUARD_SCRIPT: &str =
    "trap '' HUP INT TERM; while read -r line; do groups=$line; done; [ -n \"$groups\" ] || exit 0
    kill -s TERM -- $groups; sleep 5; kill -s KILL -- $groups";

/// The running process groups, and the process that ends them if this one dies.
static GUARD: Mutex<Guard> = Mutex::new(Guard {
    groups: Vec::new(),
    stdin: None,
});

/// A program and its limits.
#[derive(Debug, Clone)]
pub struct Program {
    /// The program and its arguments; at least one word.
    pub args: Vec<String>,
    /// Maximum time without any input, output or message on stderr; `None`: unlimited.
    pub stall_limit: Option<Duration>,
    /// Maximum address space of each process, in bytes; `None`: unlimited.
    pub memory_bytes_max: Option<u64>,
    /// Exit codes that mean success.
    pub ok_exits: Vec<i32>,
    /// Whether its messages are also written to stderr of this process, as soon as they arrive.
    pub shows_messages: bool,
    /// Whether it is asked to flush each line of its output.
    pub is_line_buffered: bool,
    /// Whether its stdout is a terminal instead of a pipe.
    pub has_terminal: bool,
}

/// How a program ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// With an accepted exit code, after all input that it wanted.
    Success,
    /// The reason, for the user.
    Failed(String),
    /// The caller has stopped it.
    Stopped,
}

/// The result of a run.
#[derive(Debug)]
pub struct Finished {
    /// How the program ended.
    pub outcome: Outcome,
    /// The last [`STDERR_BYTES_MAX`] of its messages.
    pub stderr: Vec<u8>,
}

/// The stdin of a program. A write fails with [`ErrorKind::BrokenPipe`] when the program does not read any more; the
/// function that provides the input returns that error, and it is not a failure.
#[derive(Debug)]
pub struct Input {
    /// `None` after [`Input::end`].
    pipe: Option<ChildStdin>,
    state: Arc<State>,
}

impl Input {
    /// Whether the program has ended. A function that waits for input checks this at least once a second.
    pub fn is_closed(&self) -> bool {
        self.state.has_ended.load(Ordering::Relaxed)
    }

    /// Closes the pipe, so that the program reads the end of its input.
    pub fn end(&mut self) {
        self.pipe = None;
    }

    /// Whether the output so far shows that the program flushes its lines.
    pub fn flushes_lines(&self) -> bool {
        self.state.flushes_lines.load(Ordering::Relaxed)
    }

    /// The lines that the program has printed so far.
    pub(super) fn printed(&self) -> Printed {
        *lock(&self.state.printed)
    }

    /// Number of bytes that were written and that the program has not read yet.
    ///
    /// # Errors
    /// The system does not report it.
    pub fn unread(&self) -> io::Result<u64> {
        let pipe = self.pipe.as_ref().ok_or(ErrorKind::BrokenPipe)?;
        Ok(rustix::io::ioctl_fionread(pipe)?)
    }
}

impl Write for Input {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let pipe = self.pipe.as_mut().ok_or(ErrorKind::BrokenPipe)?;
        let count = pipe.write(data)?;
        self.state.progress.fetch_add(1, Ordering::Relaxed);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What the threads of a run share.
#[derive(Debug, Default)]
struct State {
    /// Changes with each successful read and write.
    progress: AtomicU64,
    has_ended: AtomicBool,
    flushes_lines: AtomicBool,
    printed: Mutex<Printed>,
    stderr: Mutex<Vec<u8>>,
}

/// What the threads of a run report.
enum Event {
    /// A part of stdout.
    Output(Vec<u8>),
    /// stdout is closed.
    OutputEnd,
    /// The function that provides the input has returned.
    InputEnd(io::Result<()>),
    /// stderr is closed.
    MessagesEnd,
    /// The process has ended and can be waited for.
    Exit,
}

impl Program {
    /// Checks that the program exists.
    ///
    /// # Errors
    /// The reason, for the user.
    pub fn check(&self) -> Result<(), String> {
        let name = &self.args[0];
        let is_program = |path: &Path| {
            let file = path.metadata();
            file.is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
        };
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_found = match name.contains('/') {
            true => is_program(Path::new(name)),
            false => std::env::split_paths(&path).any(|folder| is_program(&folder.join(name))),
        };
        match is_found {
            true => Ok(()),
            false => Err(format!("there is no program '{name}'")),
        }
    }

    /// Runs the program until it has ended. `input` writes its stdin on another thread; stdin is closed when `input`
    /// returns. `output` receives its stdout in pieces. `environment` is added to that of this process. Setting `stop`
    /// ends the program. If `input` or `output` fails, the run fails with that reason.
    pub fn run(
        &self,
        environment: &[(&str, String)],
        input: impl FnOnce(&mut Input) -> io::Result<()> + Send + 'static,
        mut output: impl FnMut(&[u8]) -> Result<(), String>,
        stop: &AtomicBool,
    ) -> Finished {
        let (mut child, stdout) = match self.start(environment) {
            Ok(started) => started,
            Err(error) => {
                let reason = format!("cannot start '{}': {error}", self.args[0]);
                return Finished {
                    outcome: Outcome::Failed(reason),
                    stderr: Vec::new(),
                };
            }
        };
        let group = Pid::from_raw(child.id().cast_signed());
        lock(&GUARD).add(group);
        let state = Arc::new(State::default());
        let events = serve(&mut child, stdout, &state, self.shows_messages, input);
        let mut run = Run {
            limit: self.stall_limit,
            group,
            state: Arc::clone(&state),
            failure: None,
            killed_at: None,
        };
        run.supervise(&events, &mut output, stop);
        state.has_ended.store(true, Ordering::Relaxed);
        // The process was not waited for, so that its id cannot belong to another group yet.
        let _ = killpg(group, Signal::SIGKILL);
        run.finish_input(&events);
        let status = child.wait();
        lock(&GUARD).remove(group);
        let outcome = run.failure.unwrap_or_else(|| match status {
            Ok(status) => self.outcome(status),
            Err(error) => Outcome::Failed(format!("cannot wait for the program: {error}")),
        });
        let stderr = std::mem::take(&mut *lock(&state.stderr));
        Finished { outcome, stderr }
    }

    /// Returns the process and its stdout.
    fn start(&self, environment: &[(&str, String)]) -> io::Result<(Child, File)> {
        // Neither another slot nor the guard starts a process while a terminal is opened.
        let _guard = self.has_terminal.then(|| lock(&GUARD));
        let kib = self.memory_bytes_max.map(|it| (it / 1024).to_string());
        let limit = kib.iter().flat_map(|kib| ["sh", "-c", LIMIT_SCRIPT, kib]);
        let (prefix, variables) = self.is_line_buffered.then(buffering::line_buffered).unzip();
        let words: Vec<&str> = limit
            .chain(prefix.unwrap_or_default().iter().copied())
            .chain(self.args.iter().map(String::as_str))
            .collect();
        let mut command = Command::new(words[0]);
        let stdout = if self.has_terminal {
            let failed = |error| io::Error::other(format!("cannot open a terminal: {error}"));
            terminal::attach(&mut command).map_err(failed)?
        } else {
            let (reader, writer) = io::pipe()?;
            command.stdout(writer);
            OwnedFd::from(reader).into()
        };
        command
            .args(&words[1..])
            .envs(variables.into_iter().flatten())
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map(|child| (child, stdout))
    }

    fn outcome(&self, status: ExitStatus) -> Outcome {
        let limit = match self.memory_bytes_max {
            Some(bytes) => format!(" (memory limit: {} MiB)", bytes >> 20),
            None => String::new(),
        };
        match (status.code(), status.signal()) {
            (Some(code), _) if self.ok_exits.contains(&code) => Outcome::Success,
            (Some(code), _) => Outcome::Failed(format!("exit code {code}{limit}")),
            (None, Some(signal)) => {
                let name = Signal::try_from(signal).map_or("a signal", Signal::as_str);
                Outcome::Failed(format!("ended by {name}{limit}"))
            }
            (None, None) => Outcome::Failed("ended without an exit code".to_owned()),
        }
    }
}

/// A program that is running.
struct Run {
    limit: Option<Duration>,
    group: Pid,
    state: Arc<State>,
    /// Why the run does not succeed, whatever the exit code is.
    failure: Option<Outcome>,
    /// When SIGTERM was sent.
    killed_at: Option<Instant>,
}

impl Run {
    /// Passes on the output until the program has ended and its output is complete.
    fn supervise(
        &mut self,
        events: &Receiver<Event>,
        output: &mut impl FnMut(&[u8]) -> Result<(), String>,
        stop: &AtomicBool,
    ) {
        let (mut has_exited, mut is_complete) = (false, false);
        let (mut progress, mut moved_at) = (0, Instant::now());
        while !has_exited || !is_complete {
            match events.recv_timeout(CHECK_INTERVAL) {
                Ok(Event::Output(bytes)) if self.failure.is_none() => {
                    if let Err(reason) = output(&bytes) {
                        self.end(Outcome::Failed(reason));
                    }
                    moved_at = Instant::now();
                }
                Ok(Event::OutputEnd) => is_complete = true,
                Ok(Event::Exit) => has_exited = true,
                Ok(Event::InputEnd(result)) => self.on_input_end(result),
                Ok(Event::Output(_) | Event::MessagesEnd) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if stop.load(Ordering::Relaxed) {
                self.end(Outcome::Stopped);
            }
            let now = self.state.progress.load(Ordering::Relaxed);
            if now != progress {
                (progress, moved_at) = (now, Instant::now());
            }
            if let Some(limit) = self.limit.filter(|limit| moved_at.elapsed() > *limit) {
                let seconds = limit.as_secs_f64();
                self.end(Outcome::Failed(format!("no progress for {seconds} s")));
            }
            if self
                .killed_at
                .is_some_and(|at| at.elapsed() > TERMINATION_TIME)
            {
                let _ = killpg(self.group, Signal::SIGKILL);
                // A process that has left the group can keep the output open.
                is_complete = true;
            }
        }
    }

    /// Waits for the function that provides the input, whose error may be the reason of the end, and for the last
    /// messages. A process that has left the group can keep both open.
    fn finish_input(&mut self, events: &Receiver<Event>) {
        let begun = Instant::now();
        while let Some(left) = TERMINATION_TIME.checked_sub(begun.elapsed()) {
            match events.recv_timeout(left) {
                Ok(Event::InputEnd(result)) => self.on_input_end(result),
                Ok(_) => {}
                Err(_) => return,
            }
        }
    }

    fn on_input_end(&mut self, result: io::Result<()>) {
        if let Err(error) = result
            && error.kind() != ErrorKind::BrokenPipe
        {
            self.end(Outcome::Failed(error.to_string()));
        }
    }

    /// Ends the program; the first reason counts.
    fn end(&mut self, outcome: Outcome) {
        if self.failure.is_none() {
            self.failure = Some(outcome);
            self.killed_at = Some(Instant::now());
            let _ = killpg(self.group, Signal::SIGTERM);
        }
    }
}

/// Starts the threads that serve the pipes of a program and wait for its end.
fn serve(
    child: &mut Child,
    mut stdout: File,
    state: &Arc<State>,
    shows_messages: bool,
    input: impl FnOnce(&mut Input) -> io::Result<()> + Send + 'static,
) -> Receiver<Event> {
    let (sender, events) = sync_channel(EVENTS_MAX);
    if let Some(pipe) = child.stdin.take() {
        let mut stdin = Input {
            pipe: Some(pipe),
            state: Arc::clone(state),
        };
        report(&sender, move |events| {
            let result = input(&mut stdin);
            drop(stdin);
            let _ = events.send(Event::InputEnd(result));
        });
    }
    let shared = Arc::clone(state);
    report(&sender, move |events| {
        let (mut buffer, mut bursts) = (vec![0; READ_BYTES], Bursts::default());
        while let Some(bytes) = read_waiting(&mut stdout, &mut buffer) {
            let flushes_lines = bursts.add(bytes.len());
            shared.flushes_lines.store(flushes_lines, Ordering::Relaxed);
            lock(&shared.printed).add(bytes);
            if !bytes.is_empty() && events.send(Event::Output(bytes.to_vec())).is_err() {
                return;
            }
        }
        let _ = events.send(Event::OutputEnd);
    });
    if let Some(mut pipe) = child.stderr.take() {
        let state = Arc::clone(state);
        report(&sender, move |events| {
            while let Some(bytes) = read_some(&mut pipe) {
                state.progress.fetch_add(1, Ordering::Relaxed);
                if shows_messages {
                    let _ = io::stderr().write_all(&bytes);
                }
                let mut kept = lock(&state.stderr);
                kept.extend_from_slice(&bytes);
                let excess = kept.len().saturating_sub(STDERR_BYTES_MAX);
                kept.drain(..excess);
            }
            let _ = events.send(Event::MessagesEnd);
        });
    }
    let process = rustix::process::Pid::from_child(child);
    report(&sender, move |events| {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let _ = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(process), options));
        let _ = events.send(Event::Exit);
    });
    events
}

/// Runs `task` on a thread that may outlive the run, if a process keeps a pipe open.
fn report(events: &SyncSender<Event>, task: impl FnOnce(&SyncSender<Event>) + Send + 'static) {
    let events = events.clone();
    thread::spawn(move || task(&events));
}

/// Reads at least all output that was printed before the call; none if there is none within [`CHECK_INTERVAL`].
/// `None` at its end.
fn read_waiting<'a>(stdout: &mut File, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let (mut len, mut patience) = (0, Timespec::try_from(CHECK_INTERVAL).unwrap_or_default());
    while len < buffer.len() {
        let wait = || poll(&mut [PollFd::new(&*stdout, PollFlags::IN)], Some(&patience));
        if rustix::io::retry_on_intr(wait) == Ok(0) {
            break;
        }
        match stdout.read(&mut buffer[len..]) {
            Ok(count @ 1..) => (len, patience) = (len + count, Timespec::default()),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // A terminal ends with an error.
            _ => return (len > 0).then_some(&buffer[..len]),
        }
    }
    Some(&buffer[..len])
}

/// The next bytes of a pipe; `None` at its end.
fn read_some(pipe: &mut impl Read) -> Option<Vec<u8>> {
    let mut bytes = vec![0; READ_BYTES];
    loop {
        match pipe.read(&mut bytes) {
            Ok(0) => return None,
            Ok(count) => {
                bytes.truncate(count);
                return Some(bytes);
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(_) => return None,
        }
    }
}

struct Guard {
    groups: Vec<Pid>,
    stdin: Option<ChildStdin>,
}

impl Guard {
    fn add(&mut self, group: Pid) {
        self.groups.push(group);
        if self.stdin.is_none() {
            let mut shell = Command::new("sh");
            let shell = shell.args(["-c", GUARD_SCRIPT]).process_group(0);
            let shell = shell.stdin(Stdio::piped()).stdout(Stdio::null());
            match shell.stderr(Stdio::null()).spawn() {
                Ok(mut child) => self.stdin = child.stdin.take(),
                Err(error) => log::warn!("programs will outlive this process: sh: {error}"),
            }
        }
        self.write();
    }

    fn remove(&mut self, group: Pid) {
        self.groups.retain(|other| *other != group);
        self.write();
    }

    fn write(&mut self) {
        let groups = self.groups.iter().map(|group| format!("-{group} "));
        let line = groups.collect::<String>() + "\n";
        if let Some(stdin) = &mut self.stdin
            && stdin.write_all(line.as_bytes()).is_err()
        {
            // The next program starts another one.
            self.stdin = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(script: &str) -> Program {
        Program {
            args: ["sh", "-c", script].map(str::to_owned).to_vec(),
            stall_limit: Some(Duration::from_secs(20)),
            memory_bytes_max: None,
            ok_exits: vec![0],
            shows_messages: false,
            is_line_buffered: false,
            has_terminal: false,
        }
    }

    /// Runs the program with this input, and returns its output too.
    fn run(program: &Program, input: &[u8]) -> (Finished, Vec<u8>) {
        let (input, mut output) = (input.to_vec(), Vec::new());
        let write = move |stdin: &mut Input| stdin.write_all(&input);
        let collect = |bytes: &[u8]| {
            output.extend_from_slice(bytes);
            Ok(())
        };
        let finished = program.run(&[], write, collect, &AtomicBool::new(false));
        (finished, output)
    }

    fn failed(reason: &str) -> Outcome {
        Outcome::Failed(reason.to_owned())
    }

    #[test]
    fn large_input_and_output_do_not_block_each_other() {
        let input = vec![b'x'; 3 << 20];
        let (finished, output) = run(&program("cat; head -c 300000 /dev/zero >&2"), &input);
        assert_eq!(finished.outcome, Outcome::Success);
        assert!(output == input, "{} bytes", output.len());
        assert_eq!(finished.stderr.len(), STDERR_BYTES_MAX);
    }

    #[test]
    fn a_program_may_end_before_its_input() {
        let (finished, output) = run(&program("head -n 1"), &b"line\n".repeat(1 << 20));
        assert_eq!(finished.outcome, Outcome::Success);
        assert_eq!(output, b"line\n");
    }

    #[test]
    fn failures_have_a_reason_and_the_end_of_stderr() {
        let (finished, _) = run(&program("echo why >&2; exit 3"), b"");
        assert_eq!(finished.outcome, failed("exit code 3"));
        assert_eq!(finished.stderr, b"why\n");
        let (finished, _) = run(&program("kill -9 $$"), b"");
        assert_eq!(finished.outcome, failed("ended by SIGKILL"));
        let mut grep = program("exit 1");
        grep.ok_exits.push(1);
        assert_eq!(run(&grep, b"").0.outcome, Outcome::Success);
        grep.args[0] = "/nonesuch".to_owned();
        let (finished, _) = run(&grep, b"");
        assert!(
            matches!(finished.outcome, Outcome::Failed(reason) if reason.contains("/nonesuch"))
        );
    }

    #[test]
    fn a_program_without_progress_is_ended_with_its_children() {
        let mut stalled = program("sleep 1000 | sleep 1000");
        stalled.stall_limit = Some(Duration::from_millis(300));
        assert_eq!(
            run(&stalled, b"").0.outcome,
            failed("no progress for 0.3 s")
        );
    }

    #[test]
    fn a_memory_limit_ends_a_program() {
        let mut greedy = program("x=$(head -c 300000000 /dev/zero | tr '\\0' x); echo ${#x}");
        greedy.memory_bytes_max = Some(100 << 20);
        let (finished, _) = run(&greedy, b"");
        let Outcome::Failed(reason) = finished.outcome else {
            panic!("it succeeded");
        };
        assert!(reason.ends_with("(memory limit: 100 MiB)"), "{reason}");
    }

    #[test]
    fn an_error_of_the_input_fails_the_run() {
        let broken = |_: &mut Input| Err(io::Error::other("damaged"));
        let finished = program("cat").run(&[], broken, |_| Ok(()), &AtomicBool::new(false));
        assert_eq!(finished.outcome, failed("damaged"));
    }

    #[test]
    fn a_stopped_program_that_ignores_sigterm_is_killed() {
        let stop = AtomicBool::new(false);
        let stubborn = program("trap '' TERM; echo ready; while :; do sleep 1; done");
        let finished = stubborn.run(
            &[],
            |_| Ok(()),
            |_| {
                stop.store(true, Ordering::Relaxed);
                Ok(())
            },
            &stop,
        );
        assert_eq!(finished.outcome, Outcome::Stopped);
    }
}
