//! Runs a command in a running container, through the unix socket of its keeper.
//!
//! The client sends one byte, the protocol version, together with the file descriptor for the
//! command's output, and then the arguments as a line of JSON. The keeper replies with the wait
//! status or an error. It kills the command if the client disconnects first. Keepers outlive
//! upgrades, so clients must keep supporting every version.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Write as _},
    net::Shutdown,
    os::{
        fd::{AsFd as _, BorrowedFd, OwnedFd},
        unix::{fs::FileExt as _, net::UnixStream, process::ExitStatusExt as _},
    },
    path::{Path, PathBuf},
    process::ExitStatus,
    time::Duration,
};

use fleet_network::unix_socket::{self, short_path};
use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::Pid,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixListener,
};

use crate::{Error, error::Context as _};

/// `fleetd keep-exec DIRECTORY PROGRAM [ARGUMENT]...` ends with the status of the command.
pub const SUBCOMMAND: &str = "keep-exec";

const VERSION: u8 = 1;
const SOCKET: &str = "exec.sock";
const START_POLL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A failed health check reports its last line of output, up to this many bytes.
const REPORTED_OUTPUT: usize = 256;

/// The wait status, or why the command did not start.
pub(crate) type Reply = Result<i32, String>;

/// Whether the socket exists in this [directory](crate::Spec::directory). The keeper creates it
/// just before it starts the container.
#[must_use]
pub fn is_available(directory: &Path) -> bool {
    directory.join(SOCKET).exists()
}

/// A command whose output is a socket, from which it can also read. It is killed when this is dropped.
#[derive(Debug)]
pub struct Dialogue {
    pub stream: tokio::net::UnixStream,
    _keeper: tokio::net::UnixStream,
}

impl Dialogue {
    pub async fn start(directory: &Path, argv: &[String]) -> io::Result<Self> {
        let (stream, output) = UnixStream::pair()?;
        stream.set_nonblocking(true)?;
        Ok(Self {
            stream: tokio::net::UnixStream::from_std(stream)?,
            _keeper: start(directory, argv, output.as_fd()).await?,
        })
    }
}

/// Runs a health check. The error describes why it failed.
pub async fn check(directory: &Path, argv: &[String], timeout: Duration) -> Result<(), String> {
    let output = memfd_create("health-check", MemfdFlags::CLOEXEC);
    let output = File::from(output.map_err(|error| format!("cannot capture output: {error}"))?);
    let status = tokio::time::timeout(timeout, run(directory, argv, output.as_fd()))
        .await
        .map_err(|_| format!("command timed out after {} s", timeout.as_secs_f32()))?
        .map_err(|error| error.to_string())?;
    let problem = match status.code() {
        Some(0) => return Ok(()),
        Some(code) => format!("command exited with code {code}"),
        None => format!("command was killed by {status}"),
    };
    Err(match last_line(&output) {
        Some(line) => fleet_model::cause::with_inline_output(problem, &line),
        None => problem,
    })
}

fn last_line(output: &File) -> Option<String> {
    let mut bytes = [0; REPORTED_OUTPUT];
    let start = output
        .metadata()
        .ok()?
        .len()
        .saturating_sub(bytes.len() as u64);
    let length = output.read_at(&mut bytes, start).ok()?;
    let text = String::from_utf8_lossy(&bytes[..length]);
    Some(text.trim().lines().last()?.replace(char::is_control, " "))
}

pub(crate) fn main(mut args: impl Iterator<Item = OsString>) -> Result<ExitStatus, Error> {
    let directory = PathBuf::from(args.next().unwrap_or_default());
    let argv: Vec<String> = args.map(|arg| arg.to_string_lossy().into()).collect();
    crate::event_loop()?.block_on(run(&directory, &argv, io::stdout().as_fd()))
}

async fn run(
    directory: &Path,
    argv: &[String],
    output: BorrowedFd<'_>,
) -> Result<ExitStatus, Error> {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    let reply = match call(directory, argv, output).await {
        Err(error)
            if [
                NotFound,
                ConnectionRefused,
                ConnectionReset,
                BrokenPipe,
                UnexpectedEof,
            ]
            .contains(&error.kind()) =>
        {
            Err("the container is not running".into())
        }
        reply => reply.context("reach the container")?,
    };
    reply.map(ExitStatus::from_raw).map_err(Error::Runtime)
}

async fn call(directory: &Path, argv: &[String], output: BorrowedFd<'_>) -> io::Result<Reply> {
    let (mut stream, mut reply) = (start(directory, argv, output).await?, Vec::new());
    stream.read_to_end(&mut reply).await?;
    Ok(serde_json::from_slice(&reply)?)
}

async fn start(
    directory: &Path,
    argv: &[String],
    output: BorrowedFd<'_>,
) -> io::Result<tokio::net::UnixStream> {
    let directory = File::open(directory)?;
    let mut stream = tokio::net::UnixStream::connect(short_path(&directory).join(SOCKET)).await?;
    unix_socket::send(&stream, &[VERSION], &[output])?;
    let line = serde_json::to_string(argv)? + "\n";
    stream.write_all(line.as_bytes()).await?;
    Ok(stream)
}

/// Returns the keeper's pid once the container has started. There is no timeout, so the caller must
/// be in the keeper's cgroup, where it is killed if the keeper fails.
pub(crate) fn wait_for_keeper(directory: &Path) -> io::Result<Pid> {
    while !is_available(directory) {
        std::thread::sleep(START_POLL);
    }
    wait_for_reply(directory)
}

/// Waits until the keeper, whose socket [is available](is_available), has started the container.
pub async fn wait_until_started(directory: &Path) -> io::Result<()> {
    let directory = directory.to_owned();
    tokio::task::spawn_blocking(move || wait_for_reply(&directory).map(drop)).await?
}

fn wait_for_reply(directory: &Path) -> io::Result<Pid> {
    let directory = File::open(directory)?;
    let mut stream = UnixStream::connect(short_path(&directory).join(SOCKET))?;
    // Wait for the reply to an empty request. The keeper rejects it, but only after the container
    // has started.
    stream.shutdown(Shutdown::Write)?;
    io::copy(&mut stream, &mut io::sink())?;
    Ok(rustix::net::sockopt::socket_peercred(&stream)?.pid)
}

pub(crate) fn listen(directory: &Path) -> io::Result<UnixListener> {
    let directory = File::open(directory)?;
    let path = short_path(&directory).join(SOCKET);
    // Bind under a temporary name, because clients connect as soon as the final name exists.
    let temporary = path.with_extension("new");
    let listener = UnixListener::bind(&temporary)?;
    fs::rename(temporary, path)?;
    Ok(listener)
}

/// Reads the arguments and the output descriptor.
pub(crate) fn receive(client: &UnixStream) -> io::Result<(Vec<String>, OwnedFd)> {
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let mut version = [0];
    let ((_, [Some(output), _]), [VERSION]) =
        (unix_socket::receive(client, &mut version)?, version)
    else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    let mut line = String::new();
    BufReader::new(client).read_line(&mut line)?;
    client.set_nonblocking(true)?;
    Ok((serde_json::from_str(&line)?, output))
}

/// Sends the reply. Errors are ignored, because the client may have disconnected.
pub(crate) fn reply(mut client: &UnixStream, reply: &Reply) {
    let _ = client.write_all(&serde_json::to_vec(reply).unwrap_or_default());
    let _ = client.shutdown(Shutdown::Both);
}
