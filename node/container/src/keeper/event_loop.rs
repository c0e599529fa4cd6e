//! The event loop of the keeper. It forwards signals, serves [`exec`] requests and reaps children.

use std::{
    collections::HashMap,
    future::poll_fn,
    os::{
        fd::AsFd as _,
        unix::{net::UnixStream, process::ExitStatusExt as _},
    },
    process::ExitStatus,
    task::Poll,
    time::Duration,
};

use fleet_supervisor::PausedLaunchers;
use libc::{SIGCHLD, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH};
use rustix::process::{self, Pid, WaitOptions};
use tokio::{
    io::AsyncReadExt as _,
    signal::unix::{Signal, signal},
    task::JoinSet,
};

use super::{Container, allow_reopening, config, init};
use crate::{Error, error::Context as _, exec, sys};

const SIGNALS: [i32; 8] = [
    SIGCHLD, SIGTERM, SIGHUP, SIGINT, SIGQUIT, SIGUSR1, SIGUSR2, SIGWINCH,
];

/// The pause after a failed accept, which usually means that no descriptor is free.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// How often the keeper checks whether the programs of paused launchers have exited. They are not its
/// children.
const PROGRAM_POLL: Duration = Duration::from_millis(20);

struct EventLoop<'a> {
    container: &'a Container<'a>,
    /// The commands of `exec` requests that have not been reaped, with their clients.
    commands: HashMap<Pid, UnixStream>,
    /// Yields a command when its connection closes.
    disconnects: JoinSet<Pid>,
    /// The signal in whose place the keeper sent SIGKILL, because PID 1 would have discarded it.
    replaced_signal: Option<i32>,
    paused: Option<PausedLaunchers>,
}

/// Starts the container and returns the status of its program.
pub(super) async fn run(container: &Container<'_>) -> Result<ExitStatus, Error> {
    let signals = SIGNALS.iter().map(|number| signal((*number).into()));
    let mut signals = signals
        .collect::<Result<Vec<_>, _>>()
        .context("handle signals")?;
    let listener = exec::listen(&container.spec.directory).context("create the exec socket")?;
    container.runtime.start(&container.bundle)?;
    let mut state = EventLoop {
        container,
        commands: HashMap::new(),
        disconnects: JoinSet::new(),
        replaced_signal: None,
        paused: None,
    };
    loop {
        if let Some(status) = state.reap() {
            return Ok(state.program_status(status));
        }
        if state.paused.take_if(|paused| paused.try_finish()).is_some() {
            state.end_launcher();
        }
        tokio::select! {
            () = tokio::time::sleep(PROGRAM_POLL), if state.paused.is_some() => {}
            signal = next_signal(&mut signals) => state.forward(signal),
            Some(Ok(pid)) = state.disconnects.join_next() => state.cancel(pid),
            client = listener.accept() => match client.and_then(|(client, _)| client.into_std()) {
                Ok(client) => state.serve(client),
                Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
            },
        }
    }
}

fn next_signal(signals: &mut [Signal]) -> impl Future<Output = i32> {
    poll_fn(|context| {
        let ready = signals
            .iter_mut()
            .position(|signal| signal.poll_recv(context).is_ready());
        ready.map_or(Poll::Pending, |index| Poll::Ready(SIGNALS[index]))
    })
}

impl EventLoop<'_> {
    /// Returns the status of PID 1 once it has ended. It is the last process of its namespace to
    /// end.
    fn reap(&mut self) -> Option<ExitStatus> {
        while let Ok(Some((pid, status))) = process::wait(WaitOptions::NOHANG) {
            if pid == self.container.pid {
                return Some(ExitStatus::from_raw(status.as_raw()));
            }
            if let Some(client) = self.commands.remove(&pid) {
                exec::reply(&client, &Ok(status.as_raw()));
            }
        }
        None
    }

    /// Converts the status of PID 1 to that of the container's program.
    fn program_status(&self, status: ExitStatus) -> ExitStatus {
        match self.replaced_signal {
            Some(signal) if status.signal() == Some(SIGKILL) => ExitStatus::from_raw(signal),
            _ if self.container.has_init => init::program_status(status),
            _ => status,
        }
    }

    fn forward(&mut self, signal: i32) {
        let Container { spec, pid, .. } = *self.container;
        match signal {
            SIGCHLD => {}
            SIGTERM if self.paused.is_some() => {}
            SIGTERM => {
                let signal = spec.stop_signal.unwrap_or(SIGTERM);
                let main = pid.as_raw_pid().cast_unsigned();
                self.paused = PausedLaunchers::signal_programs(main, signal);
                if self.paused.is_none() {
                    self.send(signal);
                }
            }
            other => self.send(other),
        }
    }

    /// A launcher that is PID 1 does not get the signal that ends the others.
    fn end_launcher(&mut self) {
        if !self.container.has_init {
            self.replaced_signal = Some(SIGTERM);
            sys::kill(self.container.pid, SIGKILL);
        }
    }

    fn send(&mut self, signal: i32) {
        let Container { spec, pid, .. } = *self.container;
        // `spec.init` only requests an init program. The node may have none.
        if spec.init && init::kernel_discards_signal(pid, signal) {
            self.replaced_signal = Some(signal);
            sys::kill(pid, SIGKILL);
        } else {
            sys::kill(pid, signal);
        }
    }

    fn serve(&mut self, client: UnixStream) {
        match self.start_command(&client) {
            Ok(pid) => drop(self.commands.insert(pid, client)),
            Err(error) => exec::reply(&client, &Err(error.to_string())),
        }
    }

    /// Blocks while the OCI runtime runs, so that [`reap`](Self::reap) cannot take the runtime's
    /// status, or that of a command whose pid is not known yet.
    fn start_command(&mut self, client: &UnixStream) -> Result<Pid, Error> {
        let container = self.container;
        let (argv, output) = exec::receive(client).context("read the command")?;
        allow_reopening(output.as_fd()).context("prepare the command's output")?;
        let connection = client
            .try_clone()
            .and_then(tokio::net::UnixStream::from_std);
        let mut connection = connection.context("watch the connection")?;
        let mut process = config::process(container.spec, &container.user, &argv);
        process["oomScoreAdj"] = super::oom_score(container.pid).into();
        let pid = container
            .runtime
            .exec(&container.bundle, &process, output)?;
        self.disconnects.spawn(async move {
            let _ = connection.read_u8().await;
            pid
        });
        Ok(pid)
    }

    /// Kills the process group of a command. The group is looked up, because under crun the command
    /// is not the group leader.
    fn cancel(&mut self, pid: Pid) {
        if self.commands.remove(&pid).is_some()
            && let Ok(group) = process::getpgid(Some(pid))
        {
            let _ = process::kill_process_group(group, process::Signal::KILL);
        }
    }
}
