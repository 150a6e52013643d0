//! The output of the log: a thread writes the lines to stderr, so that the node never waits for the reader of a pipe or
//! for a stopped terminal. Lines that find no space in the queue are dropped and counted.

use std::backtrace::Backtrace;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use env_logger::{Builder, Env, Target, WriteStyle};
use jiff::Timestamp;

use super::log_targets::WithTargets;
use crate::node::stats::log_lines;

/// Bytes of lines that wait for the thread.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// The pause after a write, in which further lines do not wake the thread.
const PAUSE: Duration = Duration::from_millis(1);
/// How long the end of the process waits until all lines are written.
const FLUSH_MAX: Duration = Duration::from_secs(2);

struct Queue {
    lines: Vec<u8>,
    dropped: u64,
    /// Whether the thread is writing lines that it has taken.
    is_writing: bool,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    lines: Vec::new(),
    dropped: 0,
    is_writing: false,
});
static CHANGED: Condvar = Condvar::new();

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adds each line to the queue. `env_logger` writes a line with one call.
struct Output;

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        log_lines::add(plain(line));
        let mut queue = queue();
        let was_empty = queue.lines.is_empty();
        match queue.lines.len() + line.len() <= QUEUED_BYTES_MAX {
            true => queue.lines.extend_from_slice(line),
            false => queue.dropped += 1,
        }
        drop(queue);
        if was_empty {
            CHANGED.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A line without its end and the codes of colours (`ESC [ … m`).
fn plain(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line);
    let mut parts = text.trim_end().split("\x1b[");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        text + part.split_once('m').map_or(part, |(_, rest)| rest)
    })
}

/// The value of `--log-format` for lines of JSON.
pub const JSON: &str = "json";

/// A line of the log as JSON.
fn json_line(time: impl Display, level: &str, message: &str) -> String {
    let line = serde_json::json!({ "time": time.to_string(), "level": level, "message": message });
    format!("{line}\n")
}

/// Starts to log to stderr, at the level in `MARLINE_LOG`, as text or as lines of JSON. A panic is logged as well.
pub fn start(is_json: bool) {
    crate::reactor::pool::spawn_waiting("log", write_lines);
    let has_colors = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let style = match has_colors {
        true => WriteStyle::Always,
        false => WriteStyle::Never,
    };
    let mut builder = Builder::from_env(Env::new().filter_or("MARLINE_LOG", "info"));
    builder
        .format_target(false)
        .target(Target::Pipe(Box::new(Output)))
        .write_style(style);
    if is_json {
        builder.format(|output, record| {
            let level = record.level().as_str().to_ascii_lowercase();
            let line = json_line(output.timestamp(), &level, &record.args().to_string());
            output.write_all(line.as_bytes())
        });
    }
    let logger = builder.build();
    log::set_max_level(logger.filter());
    log::set_boxed_logger(Box::new(WithTargets(logger))).expect("the log is started once");
    std::panic::set_hook(Box::new(move |panic| {
        let text = format!("marline {panic}\n{}", Backtrace::capture());
        let text = match is_json {
            true => json_line(Timestamp::now(), "error", &text),
            false => format!("{text}\n"),
        };
        let _ = Output.write(text.as_bytes());
        flush();
    }));
}

fn write_lines() {
    loop {
        let is_empty = |queue: &mut Queue| queue.lines.is_empty() && queue.dropped == 0;
        let taken = CHANGED.wait_while(queue(), is_empty);
        let mut taken = taken.unwrap_or_else(PoisonError::into_inner);
        taken.is_writing = true;
        let mut lines = std::mem::take(&mut taken.lines);
        let dropped = std::mem::take(&mut taken.dropped);
        drop(taken);
        if dropped > 0 {
            let notice = format!("{dropped} log lines were dropped because stderr was not read\n");
            lines.extend_from_slice(notice.as_bytes());
        }
        // If stderr is closed, there is no place to report it.
        let _ = io::stderr().write_all(&lines);
        queue().is_writing = false;
        CHANGED.notify_all();
        #[expect(clippy::disallowed_methods, reason = "this thread only writes the log")]
        std::thread::sleep(PAUSE);
    }
}

/// Waits until all lines are written, unless stderr is not read.
pub fn flush() {
    let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
    let _ = CHANGED.wait_timeout_while(queue(), FLUSH_MAX, is_busy);
}
