//! The standard `process_*` metrics.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::{Family, Kind, Page};

/// The families of [`Process::write`].
pub const PROCESS: [Family; 5] = [CPU, RESIDENT, FDS, MAX_FDS, STARTED];

const CPU: Family = unlabelled(
    Kind::Counter,
    "process_cpu_seconds_total",
    "user and system CPU time of this process, in seconds",
);
const RESIDENT: Family = unlabelled(
    Kind::Gauge,
    "process_resident_memory_bytes",
    "resident memory of this process",
);
const FDS: Family = unlabelled(
    Kind::Gauge,
    "process_open_fds",
    "open file descriptors of this process",
);
const MAX_FDS: Family = unlabelled(
    Kind::Gauge,
    "process_max_fds",
    "limit for the open file descriptors of this process",
);
const STARTED: Family = unlabelled(
    Kind::Gauge,
    "process_start_time_seconds",
    "start time of this process, in seconds since 1970",
);

const fn unlabelled(kind: Kind, name: &'static str, help: &'static str) -> Family {
    Family::new(kind, name, &[], help)
}

/// Collects the metrics of this process.
#[derive(Clone, Copy, Debug)]
pub struct Process {
    started: SystemTime,
}

impl Process {
    /// Call it once, at the start of the process.
    pub fn start() -> Self {
        Self {
            started: SystemTime::now(),
        }
    }

    /// Writes the current values. A value that cannot be read has no series.
    pub fn write(&self, page: &mut Page) {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu = Duration::try_from(cpu).unwrap_or_default();
        page.write_unlabelled(&CPU, cpu.as_secs_f64());
        let mut family = page.family(&RESIDENT);
        if let Some(bytes) = resident() {
            family.add(&[], bytes);
        }
        let mut family = page.family(&FDS);
        if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
            // One descriptor belongs to the directory listing itself.
            family.add(&[], (open.count() as u64).saturating_sub(1));
        }
        let mut family = page.family(&MAX_FDS);
        if let Some(limit) = getrlimit(Resource::Nofile).current {
            family.add(&[], limit);
        }
        let since = self.started.duration_since(UNIX_EPOCH).unwrap_or_default();
        page.write_unlabelled(&STARTED, since.as_secs_f64());
    }
}

fn resident() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    let kibibytes: u64 = line.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read;

    #[test]
    fn all_process_metrics_have_values() {
        let process = Process::start();
        let open = std::fs::File::open("/proc/self/status").unwrap();
        let mut page = Page::new();
        process.write(&mut page);
        let read = read(&page.into_text()).unwrap();
        assert_eq!(read.len(), PROCESS.len());
        let value = |family: &Family| read[family.name].samples[0].value;
        assert!(value(&CPU) > 0.0);
        assert!(value(&RESIDENT) > 100_000.0, "{}", value(&RESIDENT));
        assert!((4.0..=value(&MAX_FDS)).contains(&value(&FDS)));
        assert!(value(&STARTED) > 1.7e9);
        drop(open);
    }
}
