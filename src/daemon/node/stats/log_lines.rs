//! The latest lines that the process has logged, for INFO.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// Lines that are kept.
const LINES_MAX: usize = 100;

static LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// Adds a line, from any thread.
pub fn add(line: String) {
    let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    if lines.len() == LINES_MAX {
        lines.pop_front();
    }
    lines.push_back(line);
}

/// The lines, oldest first.
pub fn latest() -> Vec<String> {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    lines.iter().cloned().collect()
}
