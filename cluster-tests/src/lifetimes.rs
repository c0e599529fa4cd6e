//! Records the lifetimes of the processes of a service, to check that a singleton service never has
//! two processes at once. A lifetime begins at the start time that the kernel reports, and ends at
//! the last sample that saw the process.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use rustix::time::{ClockId, clock_gettime};

use crate::process::{self, Role};
use crate::wait;

/// The sampling interval. It limits the precision, so it is much shorter than the time that a
/// process gets to shut down.
const INTERVAL: Duration = Duration::from_millis(50);

/// The lifetime of one process, in milliseconds since boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    pub pid: i32,
    pub began: u64,
    pub last_seen: u64,
}

/// Samples processes in a thread until [`LifetimeWatcher::stop`] is called.
#[derive(Debug)]
pub struct LifetimeWatcher {
    stop: Arc<AtomicBool>,
    samples: Arc<AtomicUsize>,
    thread: JoinHandle<BTreeMap<(i32, u64), Lifetime>>,
}

impl LifetimeWatcher {
    /// Watches all frontends of `service` on the nodes whose data directories are `dirs`.
    pub fn watch(dirs: Vec<PathBuf>, service: &str) -> LifetimeWatcher {
        let stop = Arc::new(AtomicBool::new(false));
        let samples = Arc::new(AtomicUsize::new(0));
        let (stop_flag, sample_count) = (Arc::clone(&stop), Arc::clone(&samples));
        let service = service.to_owned();
        let thread = std::thread::spawn(move || {
            let mut by_process = BTreeMap::new();
            loop {
                sample(&dirs, &service, &mut by_process);
                sample_count.fetch_add(1, Ordering::Relaxed);
                if wait::blocking(INTERVAL, || stop_flag.load(Ordering::Relaxed)) {
                    return by_process;
                }
            }
        });
        LifetimeWatcher {
            stop,
            samples,
            thread,
        }
    }

    pub fn samples(&self) -> usize {
        self.samples.load(Ordering::Relaxed)
    }

    /// Returns all lifetimes, sorted by start time.
    pub fn stop(self) -> Result<Vec<Lifetime>> {
        self.stop.store(true, Ordering::Relaxed);
        let by_process = self
            .thread
            .join()
            .map_err(|_| anyhow!("the sampling thread panicked"))?;
        let mut lifetimes: Vec<Lifetime> = by_process.into_values().collect();
        lifetimes.sort_by_key(|lifetime| lifetime.began);
        Ok(lifetimes)
    }
}

/// Returns the shortest gap between two lifetimes, or an error if two overlap.
pub fn shortest_gap(lifetimes: &[Lifetime]) -> Result<Option<Duration>> {
    let mut shortest = None;
    for (index, lifetime) in lifetimes.iter().enumerate() {
        for other in &lifetimes[index + 1..] {
            ensure!(
                other.began > lifetime.last_seen,
                "overlapping lifetimes: {lifetime:?} and {other:?}"
            );
            let gap = Duration::from_millis(other.began - lifetime.last_seen);
            shortest = Some(shortest.map_or(gap, |before: Duration| before.min(gap)));
        }
    }
    Ok(shortest)
}

fn sample(dirs: &[PathBuf], service: &str, by_process: &mut BTreeMap<(i32, u64), Lifetime>) {
    for dir in dirs {
        let all = process::with_role(&process::of_node(dir), Role::Frontend);
        let matching = all
            .iter()
            .filter(|process| process.variable("SERVICE").as_deref() == Some(service));
        for process in matching {
            // The clock is read first, so the process was certainly alive at this time.
            let now = since_boot();
            if process.is_alive() {
                let lifetime = Lifetime {
                    pid: process.pid,
                    // A kernel tick is 10 ms.
                    began: process.started * 10,
                    last_seen: now,
                };
                let recorded = by_process
                    .entry((process.pid, process.started))
                    .or_insert(lifetime);
                recorded.last_seen = now;
            }
        }
    }
}

fn since_boot() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    seconds * 1_000 + u64::try_from(now.tv_nsec).unwrap_or(0) / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lifetime(pid: i32, began: u64, last_seen: u64) -> Lifetime {
        Lifetime {
            pid,
            began,
            last_seen,
        }
    }

    #[test]
    fn overlapping_lifetimes_are_detected() {
        let gap = shortest_gap(&[
            lifetime(1, 0, 100),
            lifetime(2, 150, 300),
            lifetime(3, 320, 400),
        ]);
        assert_eq!(gap.unwrap(), Some(Duration::from_millis(20)));
        assert!(shortest_gap(&[lifetime(1, 0, 100), lifetime(2, 100, 300)]).is_err());
        // The second and the third lifetime overlap.
        assert!(
            shortest_gap(&[
                lifetime(1, 0, 350),
                lifetime(2, 400, 500),
                lifetime(3, 450, 460)
            ])
            .is_err()
        );
        assert_eq!(shortest_gap(&[lifetime(1, 0, 100)]).unwrap(), None);
    }

    #[test]
    fn the_lifetime_of_a_process_is_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let lifetimes = LifetimeWatcher::watch(vec![dir.path().to_path_buf()], "clock");
        let mut child = std::process::Command::new("sleep")
            .arg("600")
            .env("SERVICE", "clock")
            .current_dir(dir.path())
            .spawn()
            .unwrap();
        // Waits for two samples, because the first may have begun before the process started.
        let before = lifetimes.samples();
        assert!(wait::blocking(wait::DEFAULT_DEADLINE, || lifetimes
            .samples()
            >= before + 2));
        child.kill().unwrap();
        child.wait().unwrap();
        let recorded = lifetimes.stop().unwrap();
        assert_eq!(recorded.len(), 1, "{recorded:?}");
        assert!(recorded[0].last_seen >= recorded[0].began, "{recorded:?}");
    }
}
