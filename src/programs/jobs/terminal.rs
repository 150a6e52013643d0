//! `marline work --terminal`: a pseudo-terminal as the stdout of a program. Most programs then write each line at once,
//! instead of a full buffer.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::process::Command;

use nix::pty::{OpenptyResult, openpty};
use nix::sys::termios::{self, SetArg};
use rustix::io::FdFlags;

/// jq 1.6 ignores `NO_COLOR`. It gets this code, which selects the default font, for all its colours.
const JQ_COLOUR: &str = "0;10;10";

/// Gives a command a terminal that changes no byte, and asks it for plain output. Returns the side to read from.
///
/// No other thread may start a process meanwhile: it would inherit the terminal, and keep it open.
pub(super) fn attach(command: &mut Command) -> io::Result<File> {
    let OpenptyResult {
        master: reader,
        slave: writer,
    } = openpty(None, None)?;
    rustix::io::fcntl_setfd(&reader, FdFlags::CLOEXEC)?;
    rustix::io::fcntl_setfd(&writer, FdFlags::CLOEXEC)?;
    let mut settings = termios::tcgetattr(&writer)?;
    termios::cfmakeraw(&mut settings);
    termios::tcsetattr(&writer, SetArg::TCSANOW, &settings)?;
    command
        .stdout(writer)
        .envs([("TERM", "dumb"), ("NO_COLOR", "1"), ("PAGER", "cat")])
        .env("JQ_COLORS", [JQ_COLOUR; 7].join(":"));
    Ok(reader.into())
}

/// Removes the colours from the lines that have [`JQ_COLOUR`].
pub(super) fn without_jq_colours(lines: &[u8]) -> Cow<'_, [u8]> {
    let mark = format!("\x1b[{JQ_COLOUR}m");
    let is_marked = |text: &[u8]| memchr::memmem::find(text, mark.as_bytes()).is_some();
    if !is_marked(lines) {
        return lines.into();
    }
    let mut plain = Vec::new();
    for line in lines.split_inclusive(|it| *it == b'\n') {
        let (has_colours, mut is_in_code) = (is_marked(line), false);
        for &byte in line {
            is_in_code |= has_colours && byte == 0x1b;
            plain.extend((!is_in_code || byte == b'\n').then_some(byte));
            is_in_code &= byte != b'm';
        }
    }
    plain.into()
}
