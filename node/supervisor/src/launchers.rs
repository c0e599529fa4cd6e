//! Delivers a stop signal to the programs that a launcher has started.
//!
//! A *launcher* is a shell without a trap for the signal, or a package manager that runs a script.
//! It exits at the stop signal without passing it on, and its programs would then be killed
//! without their grace period. So the launchers are paused, which also prevents them from starting
//! their next command. Their programs get the signal, and the launchers are ended after those.

mod bash;

use std::{fs, path::PathBuf, sync::Once};

use fleet_model::manifest::SHELLS;
use rustix::process::{Pid, Signal};

use super::{identity, sys::container::kill, tree};

/// They run a script with `sh -c`, and signal at most that shell.
const PACKAGE_MANAGERS: [&str; 5] = ["npm", "npx", "pnpm", "yarn", "yarnpkg"];

/// They pass a signal to their only child. `/dev/init` is the init that fleet adds to a container.
const INITS: [&str; 4] = ["/dev/init", "catatonit", "tini", "tini-static"];

/// The paused launchers of one process tree.
pub struct PausedLaunchers {
    launchers: Vec<Member>,
    programs: Vec<Member>,
    /// The launchers with a trap for `EXIT`, parents first. A second signal would interrupt the trap.
    exit_traps: Vec<(Member, Once)>,
}

#[derive(Clone, Copy)]
struct Member {
    pid: u32,
    /// Distinguishes it from a later process with its pid.
    start_ticks: u64,
}

impl PausedLaunchers {
    /// Sends `signal` to the programs of `main`. Returns `None`, and sends nothing, unless `main` is
    /// a launcher or the init of one.
    #[must_use]
    pub fn signal_programs(mut main: u32, signal: i32) -> Option<Self> {
        while is_init(main) {
            // Its other children are orphans, which are younger.
            let children = tree::children(main).into_iter().filter_map(Member::find);
            main = children.min_by_key(|it| (it.start_ticks, it.pid))?.pid;
        }
        let mut pending = vec![Member::find(main).filter(|_| is_launcher(main, signal))?];
        let (mut launchers, mut programs) = (Vec::new(), Vec::new());
        while let Some(member) = pending.pop() {
            if is_launcher(member.pid, signal) {
                member.send(Signal::STOP);
                pending.extend(
                    tree::children(member.pid)
                        .into_iter()
                        .filter_map(Member::find),
                );
                launchers.push(member);
            } else {
                programs.push(member);
            }
        }
        // In `app | tee log`, only `app` gets the signal. `tee` exits at the end of its input, after
        // it has written the last lines.
        let pipes: Vec<_> = programs.iter().filter_map(|it| it.pipe(1)).collect();
        let reads_pipe = |it: &Member| it.pipe(0).is_some_and(|pipe| pipes.contains(&pipe));
        for program in programs.iter().filter(|it| !reads_pipe(it)) {
            if let Some(pid) = Pid::from_raw(program.pid.cast_signed()) {
                kill(pid, signal);
            }
        }
        let exit_traps = launchers
            .iter()
            .filter(|it| has_only_exit_trap(it.pid, signal));
        let exit_traps: Vec<_> = exit_traps.map(|it| (*it, Once::new())).collect();
        // After `exec > >(tee log)`, `tee` cannot exit before the shell does.
        let outputs = exit_traps
            .iter()
            .flat_map(|(it, _)| [it.pipe(1), it.pipe(2)]);
        let outputs: Vec<_> = outputs.flatten().collect();
        programs.retain(|it| it.pipe(0).is_none_or(|pipe| !outputs.contains(&pipe)));
        Some(Self {
            launchers,
            programs,
            exit_traps,
        })
    }

    /// Ends the launchers if all programs have exited, and returns whether those and the traps for
    /// `EXIT` have finished.
    #[must_use]
    pub fn try_finish(&self) -> bool {
        if self.programs.iter().any(|program| program.is_alive()) {
            return false;
        }
        let end = |launcher: &Member| {
            launcher.send(Signal::TERM);
            launcher.send(Signal::CONT);
        };
        if let Some((shell, once)) = self.exit_traps.iter().rfind(|(it, _)| it.is_alive()) {
            once.call_once(|| end(shell));
            return false;
        }
        self.launchers
            .iter()
            .filter(|it| it.is_alive())
            .for_each(end);
        true
    }
}

impl Member {
    fn find(pid: u32) -> Option<Self> {
        let stat = identity::stat(pid)
            .ok()
            .filter(|stat| !identity::is_dead(stat))?;
        let start_ticks = stat.starttime;
        Some(Self { pid, start_ticks })
    }

    fn is_alive(self) -> bool {
        Self::find(self.pid).is_some_and(|now| now.start_ticks == self.start_ticks)
    }

    fn send(self, signal: Signal) {
        identity::send_signal(self.pid, signal);
    }

    /// Identifies the pipe that a file descriptor refers to.
    fn pipe(self, descriptor: u8) -> Option<PathBuf> {
        let target = fs::read_link(format!("/proc/{}/fd/{descriptor}", self.pid)).ok()?;
        target.to_str()?.starts_with("pipe:").then_some(target)
    }
}

/// Returns the first two words of the command line. npm replaces it with a title that has spaces.
fn command(pid: u32) -> [String; 2] {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line);
    let mut words = line.split(['\0', ' ']);
    [(); 2].map(|()| words.next().unwrap_or_default().to_owned())
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn is_init(pid: u32) -> bool {
    let [program, _] = command(pid);
    INITS.contains(&program.as_str()) || INITS.contains(&file_name(&program))
}

fn is_launcher(pid: u32, signal: i32) -> bool {
    let [program, argument] = command(pid);
    match file_name(&program) {
        // A shell catches SIGINT and may ignore SIGQUIT without a trap, so those prove nothing.
        name if SHELLS.contains(&name) => {
            let catches = |signal| has_signal(pid, "SigCgt", signal);
            !(catches(libc::SIGTERM)
                || has_signal(pid, "SigIgn", libc::SIGTERM)
                || signal != libc::SIGINT && catches(signal))
                || has_only_exit_trap(pid, signal)
        }
        "node" => {
            let script = file_name(&argument).split('.').next();
            script.is_some_and(|name| PACKAGE_MANAGERS.contains(&name))
        }
        name => PACKAGE_MANAGERS.contains(&name),
    }
}

/// Whether it is a bash that catches `signal` only to run its trap for `EXIT`.
fn has_only_exit_trap(pid: u32, signal: i32) -> bool {
    [libc::SIGTERM, libc::SIGVTALRM]
        .into_iter()
        .all(|it| has_signal(pid, "SigCgt", it))
        && bash::has_trap(pid, [libc::SIGTERM, signal]) == Some(false)
}

/// Whether `signal` is in a mask of `/proc/<pid>/status`: `SigCgt`, `SigBlk` or `SigIgn`.
#[must_use]
pub fn has_signal(pid: u32, mask: &str, signal: i32) -> bool {
    let status = fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    String::from_utf8_lossy(&status)
        .lines()
        .filter_map(|line| line.strip_prefix(mask)?.strip_prefix(":\t"))
        .filter_map(|bits| u64::from_str_radix(bits, 16).ok())
        .any(|bits| bits & (1 << (signal - 1)) != 0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{
        io::{BufRead as _, BufReader},
        os::unix::process::ExitStatusExt as _,
        process::{Command, Stdio},
    };

    use super::*;

    /// It prints `ready`, and `finished` at SIGTERM.
    const WORK: &str =
        "sh -c 'trap \"echo finished; exit\" TERM; echo ready; while :; do sleep 0.05; done'";

    /// Stops the script as the supervisor does. Returns its further output and its fatal signal.
    fn stop(shell: &str, script: &str) -> (Vec<String>, Option<i32>) {
        let mut command = Command::new(shell);
        command.args(["-c", &script.replace("WORK", WORK)]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "ready");
        match PausedLaunchers::signal_programs(child.id(), libc::SIGTERM) {
            Some(paused) => {
                while !paused.try_finish() {
                    std::thread::yield_now();
                }
            }
            None => identity::send_signal(child.id(), Signal::TERM),
        }
        let signal = child.wait().unwrap().signal();
        (lines.map(Result::unwrap).collect(), signal)
    }

    #[test]
    fn the_program_of_a_shell_finishes_and_the_next_command_does_not_start() {
        for shell in ["sh", "bash"] {
            for script in [
                "WORK; echo next",
                "while :; do WORK; done",
                "(WORK; echo next); echo last",
                "WORK | cat",
                "WORK & wait",
            ] {
                let expected = (vec!["finished".to_owned()], Some(libc::SIGTERM));
                assert_eq!(stop(shell, script), expected, "{shell}: {script}");
            }
        }
    }

    #[test]
    fn an_exit_trap_runs_after_the_program_has_finished() {
        for script in [
            "trap 'echo clean' EXIT; WORK; echo next",
            "trap 'echo clean' EXIT; WORK & wait",
            "trap 'echo clean' EXIT; exec > >(cat); WORK; echo next",
            "(trap 'echo clean' EXIT; WORK; echo next); echo last",
        ] {
            assert_eq!(stop("bash", script).0, ["finished", "clean"], "{script}");
        }
    }

    #[test]
    fn an_exit_trap_does_not_hide_a_trap_for_the_signal() {
        let script = "trap 'echo clean' EXIT; trap 'echo own; kill $!; wait' TERM; WORK & wait";
        assert_eq!(stop("bash", script).0, ["own", "finished", "clean"]);
    }

    #[test]
    fn a_shell_with_a_trap_gets_the_signal_itself() {
        assert_eq!(stop("sh", "exec WORK"), (vec!["finished".to_owned()], None));
    }
}
