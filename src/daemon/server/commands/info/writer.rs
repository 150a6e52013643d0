//! The `name:value` lines of INFO.

use std::fmt::{Display, Write};

pub(super) struct InfoWriter {
    pub(super) text: String,
}

impl InfoWriter {
    pub(super) fn add(&mut self, name: &str, value: impl Display) {
        self.text.extend([name, ":"]);
        let _ = write!(self.text, "{value}\r\n");
    }

    /// Adds a number of bytes, and the same in a readable unit.
    pub(super) fn add_bytes(&mut self, name: &str, bytes: usize) {
        self.add(name, bytes);
        self.add(&format!("{name}_human"), human(bytes));
    }
}

fn human(bytes: usize) -> String {
    let bytes = bytes as f64;
    match bytes {
        _ if bytes < 1024.0 => format!("{bytes}B"),
        _ if bytes < 1024.0 * 1024.0 => format!("{:.2}K", bytes / 1024.0),
        _ if bytes < 1024.0 * 1024.0 * 1024.0 => format!("{:.2}M", bytes / (1024.0 * 1024.0)),
        _ => format!("{:.2}G", bytes / (1024.0 * 1024.0 * 1024.0)),
    }
}
