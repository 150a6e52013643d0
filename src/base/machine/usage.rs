//! Memory and CPU time of this process, from /proc; 0 where that does not exist. The memory that it may use. Free space
//! of a disk.

use std::cell::Cell;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;
use std::time::Duration;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::{TimeVal, TimeValLike};

/// Time between two readings of the limits: those of a cgroup can change while its processes run.
pub const LIMITS_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes of memory, in each of the ways in which the kernel counts and limits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// Resident memory without the pages of files, which the physical memory and cgroups limit.
    pub resident: usize,
    /// The address space: `ulimit -v`.
    pub mapped: usize,
    /// Its private and writable part: `ulimit -d`.
    pub writable: usize,
}

impl Memory {
    /// What this process may use; `usize::MAX` where no limit is known.
    pub fn limits() -> Memory {
        Memory::read_limits(&|path| std::fs::read_to_string(path).ok())
    }

    /// The current limits if they differ from these. A file that cannot be read for now, as without a free descriptor,
    /// does not count as a lifted limit. Logs a change of the lowest limit.
    pub fn changed_limits(&self) -> Option<Memory> {
        let has_failed = Cell::new(false);
        let limits = Memory::read_limits(&|path| {
            let text = std::fs::read_to_string(path).map_err(|error| error.kind());
            if !matches!(
                text,
                Ok(_) | Err(ErrorKind::NotFound | ErrorKind::PermissionDenied)
            ) {
                has_failed.set(true);
            }
            text.ok()
        });
        let limits = Some(limits).filter(|it| it != self && !has_failed.get())?;
        if limits.least() != self.least() {
            let [before, now] = [self, &limits].map(|it| it.least() >> 20);
            log::info!(
                "the memory limit of the process has changed from {before} MiB to {now} MiB"
            );
        }
        Some(limits)
    }

    fn read_limits(read: &dyn Fn(&Path) -> Option<String>) -> Memory {
        let limit = |resource| getrlimit(resource).map_or(usize::MAX, |(soft, _)| soft as usize);
        let physical = read(Path::new("/proc/meminfo")).map(|it| kib_of(&it, "MemTotal:") * 1024);
        let physical = physical.filter(|&bytes| bytes > 0);
        let resident = physical.into_iter().chain(cgroup_bytes_max(read)).min();
        Memory {
            resident: resident.unwrap_or(usize::MAX),
            mapped: limit(Resource::RLIMIT_AS),
            writable: limit(Resource::RLIMIT_DATA),
        }
    }

    /// What this process uses.
    pub fn used() -> Memory {
        let fields = ["RssAnon:", "VmSize:", "VmData:"];
        let [resident, mapped, writable] =
            kib_in("/proc/self/status", fields).map(|kib| kib * 1024);
        Memory {
            resident,
            mapped,
            writable,
        }
    }

    /// The lowest of these limits.
    pub fn least(&self) -> usize {
        self.resident.min(self.mapped).min(self.writable)
    }

    /// Whether these limits count memory that is only reserved.
    pub fn limits_address_space(&self) -> bool {
        self.mapped.min(self.writable) < isize::MAX.cast_unsigned()
    }

    /// The bytes until the first of these limits is reached. Negative if one is exceeded.
    pub fn left_after(&self, used: &Memory) -> isize {
        let left =
            |limit: usize, used: usize| limit.min(1 << 60).cast_signed() - used.cast_signed();
        left(self.resident, used.resident)
            .min(left(self.mapped, used.mapped))
            .min(left(self.writable, used.writable))
    }
}

/// Bytes that this process can still write to the disk of `directory`; `None`: unknown.
pub fn free_bytes(directory: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The lowest memory limit of this process's cgroup and its ancestors, in version 1 or 2. A container may see its own
/// group as the root, whatever its path is.
fn cgroup_bytes_max(read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let limit = |group| {
            read(&Path::new(root).join(group).join(file))?
                .trim()
                .parse::<usize>()
                .ok()
        };
        Path::new(group).ancestors().filter_map(limit).min()
    });
    limits.min()
}

/// Resident memory in bytes, and the largest one so far.
pub fn resident_bytes() -> [usize; 2] {
    kib_in("/proc/self/status", ["VmRSS:", "VmHWM:"]).map(|kib| kib * 1024)
}

fn kib_in<const N: usize>(file: &str, fields: [&str; N]) -> [usize; N] {
    // Files in /proc report no length: a small buffer would take many reads.
    let mut status = String::with_capacity(4 << 10);
    let _ = File::open(file).and_then(|mut file| file.read_to_string(&mut status));
    fields.map(|field| kib_of(&status, field))
}

fn kib_of(status: &str, field: &str) -> usize {
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|rest| rest.split_whitespace().next());
    kib.and_then(|kib| kib.parse().ok()).unwrap_or(0)
}

/// CPU seconds in user and system mode.
pub fn cpu_seconds() -> (f64, f64) {
    let seconds = |time: TimeVal| time.num_microseconds() as f64 / 1e6;
    let usage = getrusage(UsageWho::RUSAGE_SELF);
    usage.map_or((0.0, 0.0), |it| {
        (seconds(it.user_time()), seconds(it.system_time()))
    })
}

/// The CPU time that this thread has used.
pub fn thread_cpu_time() -> Duration {
    #[cfg(target_os = "linux")]
    const THREAD: UsageWho = UsageWho::RUSAGE_THREAD;
    #[cfg(not(target_os = "linux"))]
    const THREAD: UsageWho = UsageWho::RUSAGE_SELF;
    let micros = getrusage(THREAD).map_or(0, |it| {
        (it.user_time() + it.system_time()).num_microseconds()
    });
    Duration::from_micros(micros.cast_unsigned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<usize> {
        cgroup_bytes_max(&|path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(path) => {
                let file = files.iter().find(|(name, _)| Path::new(name) == path);
                file.map(|(_, text)| format!("{text}\n"))
            }
            Err(_) => Some(groups.to_owned()),
        })
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let files = [
            ("a/b/c/memory.max", "max"),
            ("a/b/memory.max", "900"),
            ("a/memory.max", "700"),
        ];
        assert_eq!(limit("0::/a/b/c\n", &files), Some(700));
        assert_eq!(limit("0::/other\n", &files), None);
        assert_eq!(limit("0::/\n", &[("memory.max", "500")]), Some(500));
        let files = [("memory/memory.limit_in_bytes", "300")];
        assert_eq!(
            limit("5:cpu:/\n4:blkio,memory:/docker/1\n0::/\n", &files),
            Some(300)
        );
        assert_eq!(limit("5:cpu:/\n", &files), None);
    }
}
