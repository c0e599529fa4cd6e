//! `fleetd session`: starts one command, relays its input and output to the `fleet` clients that
//! attach, and ends with its status.
//!
//! A tool is a built-in command such as `sftp`.

use std::{
    fmt::Display,
    fs::{self, File},
    io::{self, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{fs::fchown, net::UnixListener},
    },
    path::Path,
    process::{ExitCode, ExitStatus},
    time::Duration,
};

use anyhow::Context as _;
use fleet_container::{Console, RunningContainer};
use fleet_exec::{
    session::{self, Command, Job, Options, Streams},
    terminal::Pty,
};
use fleet_proto::v1::TerminalSize;
use rustix::process::{self, Pid, WaitId, WaitIdOptions};

use super::{
    SOCKET, SUBCOMMAND,
    config::{Config, Kind},
    short_path,
};
use fleet_supervisor::{
    ProcessSpec, disk::create_private_dir, session as child, session::StartError,
};

/// The exit code if the session itself fails, as in `docker run`.
const INTERNAL_ERROR: u8 = 125;
const EXEC_RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// Shorter than [`EXEC_RECONNECT_TIMEOUT`], because a job can block on its output, and so cannot
/// end, while it waits for its client to reconnect.
const JOB_RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a session, if that is the subcommand. The process must still be single-threaded.
#[must_use]
pub fn dispatch() -> Option<ExitCode> {
    (std::env::args_os().nth(1)? == SUBCOMMAND).then(|| match run() {
        Ok(status) => fleet_container::exit_like(status),
        Err(error) => fail(error, INTERNAL_ERROR).into(),
    })
}

fn run() -> anyhow::Result<ExitStatus> {
    let terminate = child::catch_sigterm()?;
    let config = Config::of_this_process()?;
    let path = super::directory(&config.data_dir, &config.id);
    // Refuse to start if the session's directory exists. After a power cut it may be the only sign
    // of an earlier run, because the supervisor does not sync its records.
    anyhow::ensure!(
        !path.exists(),
        "the command may have run before the node restarted, and is not started again"
    );
    let (directory, listener) =
        listen(&path).with_context(|| format!("cannot create a socket in {}", path.display()))?;
    // Make the new directory durable, so that the command cannot run twice. A tool needs no sync
    // because a second run would change nothing without input from a client, and a job is already
    // recorded in the worker's state file.
    if let (Kind::Exec { tool: false, .. }, Some(parent)) = (&config.kind, path.parent()) {
        File::open(parent)
            .and_then(|parent| parent.sync_all())
            .with_context(|| format!("cannot sync {}", parent.display()))?;
    }
    let mut options = Options {
        listener,
        terminate,
        reconnect_timeout: EXEC_RECONNECT_TIMEOUT,
        job: None,
        compressed: match config.kind {
            Kind::Exec { compressed, .. } => compressed.try_into()?,
            Kind::Job { .. } => Default::default(),
        },
    };
    if let Kind::Job { attached, .. } = config.kind {
        let stdout = io::stdout().as_fd().try_clone_to_owned()?;
        let stderr = io::stderr().as_fd().try_clone_to_owned()?;
        let log = [stdout.into(), stderr.into()];
        options.job = Some(Job { attached, log });
        options.reconnect_timeout = JOB_RECONNECT_TIMEOUT;
    }
    let command =
        start(&config, &directory).or_else(|error| spawn_error_printer(&config, &error))?;
    let status = session::run(command, options)?;
    fleet_container::record_status(&path, status);
    Ok(status)
}

fn listen(path: &Path) -> io::Result<(File, UnixListener)> {
    create_private_dir(path)?;
    let directory = File::open(path)?;
    let listener = UnixListener::bind(short_path(&directory, SOCKET))?;
    Ok((directory, listener))
}

fn start(config: &Config, directory: &File) -> Result<Command, StartError> {
    let (mut streams, mut stdio) = Streams::pipes()?;
    let mut spec = config.command.clone();
    let in_container = match &config.kind {
        Kind::Exec { container, .. } => container.is_some(),
        Kind::Job { keeper, .. } => *keeper,
    };
    let (mut console, mut console_listener) = (None, None);
    match config.terminal {
        Some(TerminalSize { rows, columns }) if in_container => {
            let socket = short_path(directory, "console");
            console_listener = Some(UnixListener::bind(&socket)?);
            console = Some(Console {
                socket,
                rows,
                columns,
            });
        }
        Some(size) => stdio = open_terminal(size, &mut spec, &mut streams)?,
        None => {}
    }
    // With this argument, `child::start` puts the child into the cgroups of the frontend.
    let cgroup_data_dir = Some(&*config.data_dir);
    let pid = match &config.kind {
        Kind::Job { .. } => {
            spec.env
                .extend(console.as_ref().map(Console::to_variable).transpose()?);
            child::start(&spec, None, stdio, None)?
        }
        Kind::Exec {
            tool: true,
            container,
            ..
        } => {
            let run =
                || tool(&spec, container.as_deref()).unwrap_or_else(|e| fail(e, INTERNAL_ERROR));
            child::start(&spec, cgroup_data_dir, stdio, Some(&run))?
        }
        Kind::Exec { container, .. } => match container {
            Some(keeper) => start_in_container(config, keeper, console.as_ref(), stdio)?,
            None => child::start(&spec, cgroup_data_dir, stdio, None)?,
        },
    };
    if let Some(listener) = console_listener
        && let Some(master) = Console::receive(&listener, pid)?
    {
        streams.use_terminal(master)?;
    }
    Ok(Command::new(pid, streams)?)
}

/// Starts a child that prints the error, which then reaches the client and the log like any output.
fn spawn_error_printer(config: &Config, error: &StartError) -> Result<Command, StartError> {
    let (streams, stdio) = Streams::pipes()?;
    let spec = ProcessSpec::new(config.id.clone(), vec![SUBCOMMAND.into()]);
    let pid = child::start(&spec, None, stdio, Some(&|| fail(error, error.exit_code)))?;
    Ok(Command::new(pid, streams)?)
}

/// Opens a terminal for a process without a container, and returns its standard streams. The
/// sandbox is extended so that the process can open the terminal by name.
fn open_terminal(
    size: TerminalSize,
    spec: &mut ProcessSpec,
    streams: &mut Streams,
) -> io::Result<[OwnedFd; 3]> {
    let pty = Pty::open(size)?;
    fchown(&pty.slave, spec.user.map(|user| user.uid), None)?;
    if let Some(rules) = &mut spec.sandbox.landlock {
        rules.write.extend([pty.path, "/dev/tty".into()]);
    }
    streams.use_terminal(pty.master)?;
    Ok([pty.slave.try_clone()?, pty.slave.try_clone()?, pty.slave])
}

/// Starts the command in a container and returns its pid. A child calls the OCI runtime and exits,
/// and this process inherits the command as a subreaper. If the child fails, its own pid is
/// returned.
fn start_in_container(
    config: &Config,
    keeper: &Path,
    console: Option<&Console>,
    stdio: [OwnedFd; 3],
) -> Result<Pid, StartError> {
    let spec = &config.command;
    let pid_file = super::directory(&config.data_dir, &config.id).join("pid");
    let run = || {
        let started = RunningContainer::open(keeper).and_then(|mut container| {
            container.env.extend(spec.env.clone());
            container.exec(&spec.argv, console, &pid_file)
        });
        started.map_or_else(|error| fail(&error, error.exit_code()), |()| 0)
    };
    process::set_child_subreaper(Some(process::getpid())).map_err(io::Error::from)?;
    let starter = child::start(spec, Some(&config.data_dir), stdio, Some(&run))?;
    let wait = |options| process::waitid(WaitId::Pid(starter), options).map_err(io::Error::from);
    wait(WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
    let pid = fs::read_to_string(&pid_file).unwrap_or_default();
    match pid.trim().parse().ok().and_then(Pid::from_raw) {
        Some(pid) => Ok(wait(WaitIdOptions::EXITED).map(|_| pid)?),
        None => Ok(starter),
    }
}

/// Runs a built-in tool. The caller is a child process that already has the frontend's user and
/// sandbox.
fn tool(spec: &ProcessSpec, keeper: Option<&Path>) -> anyhow::Result<u8> {
    let mut env = spec.env.clone();
    if let Some(keeper) = keeper {
        let container = RunningContainer::open(keeper)?;
        container.enter()?;
        child::deny_exec_and_library_loading()?;
        env = container.env.into_iter().chain(env).collect();
    }
    child::set_environment(&env)?;
    match &spec.argv[..] {
        [name] if name == "sftp" => fleet_ssh::sftp::serve_stdio()?,
        [name, arguments @ ..] if name == "scp" => fleet_ssh::scp::serve_stdio(arguments)?,
        argv => return Ok(fleet_exec::tools::run(argv)),
    }
    Ok(0)
}

fn fail(error: impl Display, exit_code: u8) -> u8 {
    let _ = io::stderr().write_all(format!("fleet: {error:#}\n").as_bytes());
    exit_code
}
