//! The client of the supervisor's socket.
//!
//! A client survives a restart of the supervisor: it reconnects when a call finds the connection
//! closed, and a client from [`Client::connect_or_start`] also starts a new supervisor. A call
//! that loses its connection is repeated once, which is safe because requests are idempotent.

mod connection;
mod freeze;
mod launch;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fleet_local::clock::BootTime;
use fleet_model::process::rank::Priority;
use tokio::sync::{Mutex, mpsc};

pub use self::freeze::Frozen;
use self::{connection::Connection, launch::Launcher};
use super::{
    protocol::{Refusal, Refused, Request, Response, Version},
    spec::{ProcessId, ProcessSpec},
    status::{Memory, ProcessEvent, ProcessInfo, Usage},
};

/// The timeout of calls that the supervisor answers immediately.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Added to the known duration of a call, for reading an executable from a slow disk or for killing
/// a large tree on a busy machine.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no supervisor is listening in {}", run_dir.display())]
    Unreachable {
        run_dir: PathBuf,
        source: std::io::Error,
    },
    #[error("the supervisor could not be started from {}", exe.display())]
    Launch {
        exe: PathBuf,
        source: std::io::Error,
    },
    #[error("the supervisor did not start within {0:?}; see logs/holder.log in the data directory")]
    LaunchTimedOut(Duration),
    #[error("the connection to the supervisor was lost before it replied")]
    Disconnected,
    #[error("the supervisor did not reply within {0:?}")]
    TimedOut(Duration),
    #[error("invalid reply from the supervisor: {0}")]
    Protocol(String),
    #[error(transparent)]
    Refused(#[from] Refused),
}

impl Error {
    /// Returns the reason if the supervisor refused the request.
    #[must_use]
    pub fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Refused(refused) => Some(refused.kind),
            _ => None,
        }
    }
}

/// A handle to the supervisor of one data directory. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    run_dir: PathBuf,
    launcher: Option<Launcher>,
    current: Mutex<Option<Connection>>,
}

impl Client {
    /// Connects to a running supervisor. `run_dir` is `run` in the data directory.
    pub async fn connect(run_dir: &Path) -> Result<Self, Error> {
        Self::new(run_dir.to_owned(), None).await
    }

    /// Connects to the supervisor of `data_dir`. If none is running, starts
    /// `exe hold --data-dir <data_dir>` as a detached process.
    pub async fn connect_or_start(data_dir: &Path, exe: &Path) -> Result<Self, Error> {
        Self::new(data_dir.join("run"), Some(Launcher::new(data_dir, exe))).await
    }

    async fn new(run_dir: PathBuf, launcher: Option<Launcher>) -> Result<Self, Error> {
        let shared = Arc::new(Shared {
            run_dir,
            launcher,
            current: Mutex::new(None),
        });
        let client = Self { shared };
        client.connection().await?;
        Ok(client)
    }

    pub async fn ping(&self) -> Result<Version, Error> {
        match self.call(Request::Ping, TIMEOUT).await? {
            Response::Pong(version) => Ok(version),
            _ => Err(unexpected()),
        }
    }

    /// Extends the lease of the [singletons](ProcessSpec::singleton). A time before the current end
    /// of the lease has no effect. Each process with a claim in `fenced` counts as a singleton too.
    pub async fn renew_lease(&self, until: BootTime, fenced: Vec<String>) -> Result<(), Error> {
        let until_boot_ms = until.0;
        self.perform(Request::Renew {
            until_boot_ms,
            fenced,
        })
        .await
    }

    /// Binds `address` under `name` and returns the bound address. Repeating the call returns the
    /// same socket. With a new address, the old socket is closed as soon as a process that has the
    /// new one is ready.
    pub async fn listen(&self, name: &str, address: SocketAddr) -> Result<SocketAddr, Error> {
        let (name, address) = (name.to_owned(), address.to_string());
        match self
            .call(Request::Listen { name, address }, TIMEOUT)
            .await?
        {
            Response::Listening { address } => address
                .parse()
                .map_err(|_| Error::Protocol(format!("{address:?} is not an address"))),
            _ => Err(unexpected()),
        }
    }

    /// Closes a listening socket, also for the processes that inherited it.
    pub async fn close_listener(&self, name: &str) -> Result<(), Error> {
        let name = name.to_owned();
        self.perform(Request::CloseListener { name }).await
    }

    /// Starts a process and returns after its exec. If the id exists with an equal spec, returns
    /// that process, even if it has exited. An exited process with
    /// [`Restart::Always`](super::Restart::Always) is started again.
    pub async fn start(&self, spec: ProcessSpec) -> Result<ProcessInfo, Error> {
        expect_process(self.call(Request::Start { spec }, TIMEOUT_MARGIN).await?)
    }

    /// Starts `spec` while `old` keeps running, and returns when the new process is ready. `old` is
    /// then stopped with its own grace period. If the new process fails, `old` is not affected.
    pub async fn replace(&self, old: &ProcessId, spec: ProcessSpec) -> Result<ProcessInfo, Error> {
        let (old, timeout) = (old.clone(), spec.ready_within + TIMEOUT_MARGIN);
        expect_process(self.call(Request::Replace { old, spec }, timeout).await?)
    }

    /// Returns all processes, including exited ones that were not forgotten.
    pub async fn list(&self) -> Result<Vec<ProcessInfo>, Error> {
        match self.call(Request::List, TIMEOUT).await? {
            Response::Processes { processes } => Ok(processes),
            _ => Err(unexpected()),
        }
    }

    /// Sends SIGTERM to the main process and, after `grace`, SIGKILL to the whole tree. Returns
    /// when the tree is gone. A second call can shorten the grace period.
    pub async fn stop(&self, id: &ProcessId, grace: Duration) -> Result<ProcessInfo, Error> {
        let request = Request::Stop {
            id: id.clone(),
            grace,
        };
        expect_process(self.call(request, grace + TIMEOUT_MARGIN).await?)
    }

    /// Sends SIGKILL to the whole tree.
    pub async fn kill(&self, id: &ProcessId) -> Result<ProcessInfo, Error> {
        self.stop(id, Duration::ZERO).await
    }

    /// Removes the record and the logs of an exited process. Succeeds for an unknown id.
    pub async fn forget(&self, id: &ProcessId) -> Result<(), Error> {
        let (id, keep_logs) = (id.clone(), false);
        self.perform(Request::Forget { id, keep_logs }).await
    }

    /// Like [`forget`](Self::forget), but keeps the logs for the next process with this id.
    pub async fn forget_exit(&self, id: &ProcessId) -> Result<(), Error> {
        let (id, keep_logs) = (id.clone(), true);
        self.perform(Request::Forget { id, keep_logs }).await
    }

    /// Subscribes to events. To miss none, call this before [`list`](Self::list). The stream ends
    /// if the supervisor exits or the receiver falls far behind; subscribe again in that case.
    pub async fn events(&self) -> Result<mpsc::Receiver<ProcessEvent>, Error> {
        let mut connection = self.open().await?;
        let events = connection.take_events();
        expect_done(connection.call(Request::Watch, TIMEOUT).await?)?;
        Ok(events)
    }

    /// Returns the resource usage of the running processes among `ids`.
    pub async fn usage(&self, ids: &[ProcessId]) -> Result<Vec<Usage>, Error> {
        let ids = ids.to_vec();
        match self.call(Request::Usage { ids }, TIMEOUT).await? {
            Response::Usages { usages } => Ok(usages),
            _ => Err(unexpected()),
        }
    }

    /// Returns `None` without a memory controller.
    pub async fn memory(&self, ids: Vec<ProcessId>) -> Result<Option<Memory>, Error> {
        match self.call(Request::Memory { ids }, TIMEOUT).await? {
            Response::Memory { memory } => Ok(memory),
            _ => Err(unexpected()),
        }
    }

    /// Sets the priorities of running processes.
    pub async fn prioritise(&self, processes: Vec<(ProcessId, Priority)>) -> Result<(), Error> {
        self.perform(Request::Prioritise { processes }).await
    }

    /// Tells the readers of a process's output what fleet has done to it.
    pub async fn note(&self, id: ProcessId, words: String) -> Result<(), Error> {
        self.perform(Request::Note { id, words }).await
    }

    /// Stops every process with `grace`, and then the supervisor. Returns when all processes are
    /// gone.
    pub async fn shutdown_all(&self, grace: Duration) -> Result<(), Error> {
        // No retry, because it would start a new supervisor only to shut it down.
        let connection = self.connection().await?;
        let request = Request::ShutDown { grace };
        expect_done(connection.call(request, grace + TIMEOUT_MARGIN).await?)
    }

    /// Makes a call that the supervisor answers immediately, and without a result.
    async fn perform(&self, request: Request) -> Result<(), Error> {
        expect_done(self.call(request, TIMEOUT).await?)
    }

    async fn call(&self, request: Request, timeout: Duration) -> Result<Response, Error> {
        match self
            .connection()
            .await?
            .call(request.clone(), timeout)
            .await
        {
            Err(Error::Disconnected) => self.connection().await?.call(request, timeout).await,
            result => result,
        }
    }

    /// Returns the connection that all calls share. Reconnects if it was lost.
    async fn connection(&self) -> Result<Connection, Error> {
        let mut current = self.shared.current.lock().await;
        if let Some(connection) = current
            .as_ref()
            .filter(|connection| !connection.is_closed())
        {
            return Ok(connection.clone());
        }
        let connection = self.open().await?;
        *current = Some(connection.clone());
        Ok(connection)
    }

    async fn open(&self) -> Result<Connection, Error> {
        match (
            Connection::open(&self.shared.run_dir),
            &self.shared.launcher,
        ) {
            (Ok(connection), _) => Ok(connection),
            (Err(_), Some(launcher)) => launcher.start(&self.shared.run_dir).await,
            (Err(source), None) => Err(Error::Unreachable {
                run_dir: self.shared.run_dir.clone(),
                source,
            }),
        }
    }
}

fn expect_process(response: Response) -> Result<ProcessInfo, Error> {
    match response {
        Response::Process(process) => Ok(process),
        _ => Err(unexpected()),
    }
}

fn expect_done(response: Response) -> Result<(), Error> {
    match response {
        Response::Done => Ok(()),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> Error {
    Error::Protocol("its type does not match the request".into())
}
