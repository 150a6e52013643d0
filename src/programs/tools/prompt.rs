//! Asks for a password on the terminal, which does not show it.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};

/// The character of Ctrl-C.
const INTERRUPT: u8 = 3;

/// Reads a password from the terminal of this process, even if stdin is a file.
///
/// # Errors
/// There is no terminal, or the user has pressed Ctrl-C.
pub(super) fn read_password() -> io::Result<Vec<u8>> {
    let mut terminal = OpenOptions::new().read(true).write(true).open("/dev/tty")?;
    let before = tcgetattr(&terminal)?;
    let mut silent = before.clone();
    // Ctrl-C ends the line and not the process, which would leave the terminal silent.
    silent
        .local_flags
        .remove(LocalFlags::ECHO | LocalFlags::ISIG);
    silent.control_chars[SpecialCharacterIndices::VEOL as usize] = INTERRUPT;
    tcsetattr(&terminal, SetArg::TCSAFLUSH, &silent)?;
    let line = ask(&mut terminal);
    tcsetattr(&terminal, SetArg::TCSANOW, &before)?;
    terminal.write_all(b"\n")?;
    let mut line = line?;
    match line.pop() {
        Some(b'\n') => Ok(line),
        _ => Err(ErrorKind::Interrupted.into()),
    }
}

fn ask(terminal: &mut File) -> io::Result<Vec<u8>> {
    terminal.write_all(b"Password: ")?;
    let mut reader = BufReader::new(terminal);
    let mut line = Vec::new();
    loop {
        let bytes = reader.fill_buf()?;
        let end = bytes
            .iter()
            .position(|&byte| matches!(byte, b'\n' | INTERRUPT));
        let used = end.map_or(bytes.len(), |end| end + 1);
        line.extend_from_slice(&bytes[..used]);
        reader.consume(used);
        if end.is_some() || used == 0 {
            return Ok(line);
        }
    }
}
