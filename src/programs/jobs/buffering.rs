//! Programs that buffer their output in a pipe, which delays their results until the end of a batch.
//!
//! A program is [asked](line_buffered) to write each line at once. Not all do, so the worker [warns](Silence) if
//! results seem to be held back. A [terminal](super::terminal) is only an option: many programs print other bytes to
//! it.

use std::process::{Command, Stdio};
use std::sync::{LazyLock, Once};
use std::time::{Duration, Instant};

/// Runs a program with a line-buffered stdout, if it uses the C library for that. Child processes inherit the setting.
const STDBUF: [&str; 3] = ["stdbuf", "-oL", "--"];
/// Sets Perl's `$|`. The variable takes no code, except after the module or version of `-M`.
const PERL_AUTOFLUSH: &str = "-M5;$|=1";
/// Output between two pauses is less than any buffer if it is shorter than this, in bytes.
const SHORT_BYTES: usize = 1024;
/// Short outputs that show that a program flushes its lines. One may be a greeting.
const SHORT_OUTPUTS_MIN: u32 = 2;
/// Time without output after which a program seems to hold its results back.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Whether [`STDBUF`] works on this machine.
static HAS_STDBUF: LazyLock<bool> = LazyLock::new(|| {
    let mut command = Command::new(STDBUF[0]);
    command.args(&STDBUF[1..]).arg("true").stdin(Stdio::null());
    let has_stdbuf = command.output().is_ok_and(|it| it.status.success());
    if !has_stdbuf {
        log::warn!("cannot run stdbuf: results are delayed unless the program flushes each line");
    }
    has_stdbuf
});

/// Returns the words before the name of a program, and the variables, that make most programs flush each line.
pub(super) fn line_buffered() -> (&'static [&'static str], [(&'static str, String); 2]) {
    let perl = std::env::var("PERL5OPT").unwrap_or_default();
    let variables = [
        ("PYTHONUNBUFFERED", "1".to_owned()),
        ("PERL5OPT", format!("{perl} {PERL_AUTOFLUSH}")),
    ];
    (if *HAS_STDBUF { &STDBUF } else { &[] }, variables)
}

/// Recognizes a program that flushes its lines by the lengths of its output.
#[derive(Debug, Default)]
pub(super) struct Bursts {
    /// Output since the last pause.
    bytes: usize,
    short_outputs: u32,
}

impl Bursts {
    /// Counts output; 0 bytes stand for a pause. Returns whether the program flushes its lines.
    pub(super) fn add(&mut self, bytes: usize) -> bool {
        if bytes == 0 {
            let is_short = (1..SHORT_BYTES).contains(&std::mem::take(&mut self.bytes));
            self.short_outputs = self.short_outputs.saturating_add(is_short.into());
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.short_outputs >= SHORT_OUTPUTS_MIN
    }
}

/// The number of lines that a program has printed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Printed {
    lines: usize,
    /// Those in outputs that are shorter than any buffer.
    flushed_lines: usize,
}

impl Printed {
    /// Counts the result of one read.
    pub(super) fn add(&mut self, output: &[u8]) {
        let count = memchr::memchr_iter(b'\n', output).count();
        self.lines += count;
        if output.len() < SHORT_BYTES {
            self.flushed_lines += count;
        }
    }
}

/// Detects a program that prints nothing after its input, or only whole buffers. A filter without matches looks the
/// same from outside, so the warning states its condition.
#[derive(Debug, Default)]
pub(super) struct Silence {
    input_lines: usize,
    printed: Printed,
    /// The time of the first input that no flushed line has followed, or of the last buffer since then.
    since: Option<Instant>,
}

impl Silence {
    /// Counts lines that the program is about to get.
    pub(super) fn on_input(&mut self, now: Instant, lines: usize) {
        self.input_lines += lines;
        if lines > 0 {
            self.since.get_or_insert(now);
        }
    }

    /// Notes the output so far. Returns whether the program seems to hold results back.
    pub(super) fn observe(&mut self, now: Instant, printed: Printed) -> bool {
        let before = std::mem::replace(&mut self.printed, printed);
        // A single line may be a greeting.
        let has_flushed = printed.flushed_lines > before.flushed_lines.max(1);
        if has_flushed || printed.lines == self.input_lines {
            self.since = None;
        } else if printed.lines > before.lines {
            self.since = self.since.map(|_| now);
        }
        self.since.is_some_and(|since| now - since >= SILENCE_MAX)
    }
}

/// Warns of a [`Silence`], once for all slots and runs of the program.
pub(super) fn warn_of_silence(has_terminal: bool) {
    static WARNING: Once = Once::new();
    let alternative = if has_terminal {
        ""
    } else {
        ", or the worker needs --terminal"
    };
    WARNING.call_once(|| {
        log::warn!(
            "the program has read lines, but has been silent for {} s. If it holds results back, it must flush \
             each line (python -u, rg --line-buffered, awk -W interactive, $stdout.sync = true in Ruby){alternative}",
            SILENCE_MAX.as_secs()
        );
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_short_outputs_between_pauses_show_that_a_program_flushes() {
        let mut bursts = Bursts::default();
        let outputs = [20, 0, 0, 4096, 0, 7, 8192, 0, 30];
        assert!(!outputs.into_iter().any(|bytes| bursts.add(bytes)));
        assert!(bursts.add(0));
    }
}
