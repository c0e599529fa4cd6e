//! Finds the descendants of a process on a machine without usable cgroups, by searching `/proc` for
//! a *mark*: an environment variable that all descendants inherit. A program that clears its
//! environment and detaches is missed, so `fleet node describe` lists this method as a fallback.

use std::{collections::BTreeMap, fs};

use rustix::process::Signal;

use super::{cgroup::UsageSample, identity, spec::ProcessId, sys};

/// The variable that marks the processes that the supervisor starts.
pub(super) const MARKER_VARIABLE: &str = "FLEET_HELD";

/// Returns the value of the variable, which is unique per node and `ProcessId` (the supervisor's
/// name for a process, not its pid).
pub(super) fn mark(node: &str, id: &ProcessId) -> String {
    format!("{node}/{id}")
}

/// Returns the live processes with this mark, and the process `main`, which may have removed the
/// mark from its environment.
pub(super) fn pids(mark: &str, main: Option<u32>) -> Vec<u32> {
    all_pids()
        .filter(|pid| Some(*pid) == main || marks(*pid).iter().any(|found| found == mark))
        .filter(|pid| identity::stat(*pid).is_ok_and(|stat| !identity::is_dead(&stat)))
        .collect()
}

/// Returns the children of a process.
pub(super) fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let lists = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok());
    match lists.reduce(|all, list| all + &list) {
        Some(all) => all.split(' ').filter_map(|pid| pid.parse().ok()).collect(),
        // The kernel lacks CONFIG_PROC_CHILDREN.
        None => all_pids()
            .filter(|child| {
                identity::stat(*child).is_ok_and(|stat| stat.ppid.cast_unsigned() == pid)
            })
            .collect(),
    }
}

fn all_pids() -> impl Iterator<Item = u32> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns every value of [`MARKER_VARIABLE`] in the environment of a process.
fn marks(pid: u32) -> Vec<String> {
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let variables = environment.split(|byte| *byte == 0);
    let mark = |variable: &[u8]| {
        let variable = std::str::from_utf8(variable).ok()?;
        variable
            .strip_prefix(MARKER_VARIABLE)?
            .strip_prefix('=')
            .map(str::to_owned)
    };
    variables.filter_map(mark).collect()
}

/// Sends SIGKILL to the tree. The next call finds processes that were forked meanwhile.
pub(super) fn kill(mark: &str, main: Option<u32>) {
    for pid in pids(mark, main) {
        identity::send_signal(pid, Signal::KILL);
    }
}

/// Sends SIGSTOP or SIGCONT to the tree, and returns whether all its processes were already
/// stopped. Otherwise one of them might have forked since the search.
pub(super) fn set_stopped(mark: &str, main: Option<u32>, stopped: bool) -> bool {
    let all = pids(mark, main)
        .into_iter()
        .map(|pid| (pid, identity::stat(pid).ok()));
    let pending: BTreeMap<_, _> = all
        .filter(|(_, stat)| !stopped || stat.as_ref().is_none_or(|it| it.state != 'T'))
        .collect();
    for (pid, stat) in &pending {
        // Parents stop first, because one that has called vfork(2) cannot stop while its child does not run.
        if !stopped
            || stat
                .as_ref()
                .is_none_or(|it| !pending.contains_key(&it.ppid.cast_unsigned()))
        {
            identity::send_signal(*pid, if stopped { Signal::STOP } else { Signal::CONT });
        }
    }
    pending.is_empty()
}

/// Returns the usage of each tree, in order, from one scan of `/proc`. A tree is given as its mark
/// and the pid of its main process. Shared pages are counted more than once.
pub(super) fn sample_usage(trees: &[(String, Option<u32>)]) -> Vec<UsageSample> {
    let mut samples = vec![UsageSample::default(); trees.len()];
    if trees.is_empty() {
        return samples;
    }
    let by_mark = trees.iter().enumerate().map(|(at, (mark, _))| (mark, at));
    let by_mark: BTreeMap<&String, usize> = by_mark.collect();
    let by_main = trees
        .iter()
        .enumerate()
        .filter_map(|(at, (_, main))| Some(((*main)?, at)));
    let by_main: BTreeMap<u32, usize> = by_main.collect();
    for pid in all_pids() {
        let main = by_main.get(&pid).copied();
        let marked = || {
            marks(pid)
                .iter()
                .find_map(|mark| by_mark.get(mark).copied())
        };
        let Some(sample) = main.or_else(marked).and_then(|at| samples.get_mut(at)) else {
            continue;
        };
        if let Ok(stat) = identity::stat(pid)
            && !identity::is_dead(&stat)
        {
            sample.cpu_usec += (stat.utime + stat.stime) * 1_000_000 / sys::ticks_per_second();
            sample.memory_bytes += stat.rss * sys::page_size();
            sample.pids += 1;
        }
    }
    samples
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::process::{Child, Command};

    use super::*;

    struct Sleeper(Child);

    impl Sleeper {
        fn marked(mark: &str) -> Self {
            let mut program = Command::new("sleep");
            Self(
                program
                    .arg("1000")
                    .env(MARKER_VARIABLE, mark)
                    .spawn()
                    .unwrap(),
            )
        }
    }

    impl Drop for Sleeper {
        fn drop(&mut self) {
            self.0.kill().unwrap();
            self.0.wait().unwrap();
        }
    }

    #[test]
    fn one_search_finds_every_tree() {
        let mark = |name: &str| format!("{}/{name}", std::process::id());
        let sleepers = ["f-1", "f-2", "f-1"].map(|name| Sleeper::marked(&mark(name)));
        let pids = sleepers.each_ref().map(|sleeper| sleeper.0.id());
        // Between fork and exec a child still has the environment of its parent.
        while pids.iter().any(|pid| marks(*pid).is_empty()) {
            std::thread::yield_now();
        }
        let trees = [
            (mark("f-2"), Some(pids[1])),
            (mark("f-1"), None),
            (mark("f-3"), None),
            // A main process without the mark is found by its pid.
            ("lost".to_owned(), Some(std::process::id())),
        ];
        let found: Vec<u32> = sample_usage(&trees)
            .iter()
            .map(|sample| sample.pids)
            .collect();
        assert_eq!(found, [1, 2, 0, 1]);
        assert!(sample_usage(&trees)[1].memory_bytes > 0);
        assert_eq!(sample_usage(&[]), []);
    }
}
