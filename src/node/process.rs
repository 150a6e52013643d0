//! Memory and CPU time of this process, from /proc; 0 where that does not exist. Free space of a disk.

use std::alloc::System;
use std::path::Path;
use std::sync::OnceLock;

use cap::Cap;

static ALLOCATOR: OnceLock<&'static Cap<System>> = OnceLock::new();

/// Registers the global allocator, which counts the bytes for `maxmemory`. The binary declares it: a library that did
/// would force it on every program that only wants the client.
pub fn register_allocator(allocator: &'static Cap<System>) {
    ALLOCATOR.get_or_init(|| allocator);
}

/// Bytes of allocated memory; 0 if no allocator is registered.
pub fn allocated_bytes() -> usize {
    ALLOCATOR.get().map_or(0, |allocator| allocator.allocated())
}

/// Bytes that this process can still write to the disk of `directory`; `None`: unknown.
pub fn free_bytes(directory: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Resident memory in bytes.
pub fn resident_bytes() -> usize {
    status_kib("VmRSS:") * 1024
}

/// Largest resident memory so far, in bytes.
pub fn resident_peak_bytes() -> usize {
    status_kib("VmHWM:") * 1024
}

fn status_kib(field: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|rest| rest.split_whitespace().next());
    kib.and_then(|kib| kib.parse().ok()).unwrap_or(0)
}

/// CPU seconds in user and system mode, in hundredths.
pub fn cpu_seconds() -> (f64, f64) {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The process name in parentheses may contain blanks: the fields are counted after it.
    let fields = stat.rsplit(") ").next().unwrap_or_default();
    let fields: Vec<&str> = fields.split(' ').collect();
    let ticks = |index: usize| {
        let field = fields.get(index).and_then(|text| text.parse::<f64>().ok());
        field.unwrap_or(0.0)
    };
    (ticks(11) / 100.0, ticks(12) / 100.0)
}
