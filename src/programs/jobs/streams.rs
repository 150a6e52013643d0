//! `marline work --stream`: runs a program on the entries of a stream instead of the tasks of jobs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use getopts::Matches;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::live::Batch;
use super::program::Program;
use super::stream_worker::StreamWorker;
use super::{Failure, arguments, host_name, live, windows};
use crate::client::builder::Builder;
use crate::machine::systemd;
use crate::tools::options::values::{parsed, reject};

/// The options for a stream without windows.
const LIVE_OPTIONS: &str = "terminal batch-lines batch-time";
/// Default limits of a batch. They bound the lines that a failure repeats.
const BATCH_LINES: u64 = 10_000;
const BATCH_TIME: Duration = Duration::from_secs(60);
/// Most lines of a batch. All of them are renewed every two seconds.
const BATCH_LINES_MAX: u64 = 100_000;

/// Which stream to read, and how.
pub(super) struct Source {
    stream: String,
    into: Option<String>,
    /// Length of the windows; `None`: the program gets batches of entries while they arrive.
    window: Option<Duration>,
    batch: Batch,
    has_terminal: bool,
}

/// The options for streams, if `--stream` is given.
pub(super) fn options(matches: &Matches) -> Result<Option<Source>, Failure> {
    let Some(stream) = matches.opt_str("stream") else {
        let names = format!("window into {LIVE_OPTIONS}");
        reject(matches, &names, "requires --stream").map_err(Failure::usage)?;
        return Ok(None);
    };
    let window = time(matches, "window")?;
    if matches.opt_str("into").as_ref() == Some(&stream) {
        return Err(Failure::usage(
            "--into: the output needs another stream than --stream",
        ));
    }
    if window.is_some() {
        reject(matches, LIVE_OPTIONS, "cannot be combined with --window")
            .map_err(Failure::usage)?;
    }
    let lines_max = arguments::number(matches, "batch-lines")?.unwrap_or(BATCH_LINES);
    if !(1..=BATCH_LINES_MAX).contains(&lines_max) {
        return Err(Failure::usage(format!(
            "--batch-lines: a batch has 1 to {BATCH_LINES_MAX} lines"
        )));
    }
    Ok(Some(Source {
        stream,
        into: matches.opt_str("into"),
        window,
        batch: Batch {
            lines_max: lines_max as usize,
            time_max: time(matches, "batch-time")?.unwrap_or(BATCH_TIME),
        },
        has_terminal: matches.opt_present("terminal"),
    }))
}

/// The value of an option that is a [`duration`].
fn time(matches: &Matches, option: &str) -> Result<Option<Duration>, Failure> {
    parsed(matches, option, "a time such as 60s, 5m or 1h", duration).map_err(Failure::usage)
}

/// Whole seconds, minutes, hours or days, up to a year.
fn duration(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 86_400,
        _ => return None,
    };
    let seconds = number.parse::<u32>().ok()?.checked_mul(seconds)?;
    (1..=366 * 86_400)
        .contains(&seconds)
        .then(|| Duration::from_secs(seconds.into()))
}

/// Runs the program until the worker is stopped. `slots`: number of programs at the same time; by default one, or with
/// windows one for each processor.
pub(super) fn run(
    name: &str,
    source: Source,
    mut program: Program,
    config: Builder,
    slots: Option<u64>,
) -> Result<(), Failure> {
    program.shows_messages = true;
    if source.window.is_none() {
        // There may be no entries for any time.
        program.stall_limit = None;
        program.is_line_buffered = true;
        program.has_terminal = source.has_terminal;
    }
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // The second signal ends the process, and with it the programs.
        let code = 128 + signal;
        signal_hook::flag::register_conditional_shutdown(signal, code, Arc::clone(&stop))?;
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let worker = StreamWorker {
        name: name.to_owned(),
        stream: source.stream,
        into: source.into,
        program,
        config,
        stop,
    };
    let slots = slots.unwrap_or_else(|| match source.window {
        Some(_) => thread::available_parallelism().map_or(1, |count| count.get() as u64),
        None => 1,
    });
    let run_slot = |number: u64| {
        let consumer = format!("{}:{}:{number}", host_name(), std::process::id());
        let result = match source.window {
            Some(size) => windows::Slot::new(&worker, consumer, size).and_then(|slot| slot.run()),
            None => live::run(&worker, &consumer, source.batch),
        };
        if result.is_err() {
            worker.stop.store(true, Ordering::Relaxed);
        }
        result
    };
    // Other workers and SQL recognise the log by this line: see `marline_reader::protected`.
    log::info!(
        "running '{}' on the entries of {}",
        worker.program.args[0],
        worker.stream
    );
    // The slots wait for the cluster as long as it takes.
    systemd::notify("READY=1");
    thread::scope(|scope| {
        let run_slot = &run_slot;
        let slots: Vec<_> = (1..=slots)
            .map(|number| scope.spawn(move || run_slot(number)))
            .collect();
        let results: Vec<_> = slots
            .into_iter()
            .map(thread::ScopedJoinHandle::join)
            .collect();
        results
            .into_iter()
            .find_map(|result| result.unwrap_or(Ok(())).err())
            .map_or(Ok(()), Err)
    })
}
