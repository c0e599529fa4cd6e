//! Tests `fleet exec` commands, built-in tools and jobs with real `fleetd session` processes, with
//! and without containers.
//!
//! A session connects a client to the input and output of one command or job. The built-in tools,
//! such as `pack`, implement `fleet cp` and `fleet proxy`.

#[path = "sessions/tools.rs"]
mod tools;

use std::{fs, os::unix::fs::MetadataExt as _};

use bytes::{Bytes, BytesMut};
use fleet_exec::frame;
use fleet_model::process::{assignment::AssignedJob, job::Terminal};
use fleet_proto::internal::Compressed;
use fleet_proto::v1::{
    SessionCommand, SessionInput, SessionMarker, SessionOpen, SessionRequest, SessionResponse,
    TerminalSize, session_open::Mode, session_request::Kind as Request,
    session_response::Kind as Response,
};
use fleet_supervisor::ExitStatus;
use fleet_worker::{Launch, Runtime, exec::Error};
use rustix::process::Signal;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

use crate::harness::{DEADLINE, Node, eventually, is_alive, kill, settings, shell};

const SIZE: TerminalSize = TerminalSize {
    rows: 30,
    columns: 100,
};
const TERMINAL_SCRIPT: &str = "stty size > /dev/tty; read a; stty size > $(tty); exec cat";

struct Client {
    socket: UnixStream,
    buffer: BytesMut,
    sent: u64,
    output: String,
}

struct Frontend<'a>(&'a Runtime, &'a Launch);

fn new_session(mode: Mode) -> SessionOpen {
    SessionOpen {
        id: format!("{:032x}", rand::random::<u128>()),
        mode: Some(mode),
        output_offset: 0,
    }
}

fn command(argv: &[&str]) -> SessionCommand {
    SessionCommand {
        argv: argv.iter().map(ToString::to_string).collect(),
        env: [("EXTRA".into(), "extra".into())].into(),
        ..SessionCommand::default()
    }
}

fn script(script: &str) -> SessionCommand {
    SessionCommand {
        argv: shell(script),
        ..command(&[])
    }
}

fn tool(argv: &[&str]) -> SessionCommand {
    SessionCommand {
        tool: true,
        ..command(argv)
    }
}

impl Frontend<'_> {
    async fn launch(&self) {
        let prepared = self.0.prepare(self.1).unwrap();
        self.0.start(prepared).await.unwrap();
    }

    async fn open(&self, open: &SessionOpen) -> Result<Client, Error> {
        let socket =
            self.0
                .open_session(self.1.assignment.id, Some(self.1), open, Compressed::None);
        let mut client = Client {
            socket: socket.await?,
            buffer: BytesMut::new(),
            sent: 0,
            output: String::new(),
        };
        client.send(Request::Open(open.clone())).await;
        Ok(client)
    }

    async fn start(&self, command: SessionCommand) -> Client {
        self.open(&new_session(Mode::Start(command))).await.unwrap()
    }

    /// Runs `command`, and expects the exit `code` and an output that contains `text`.
    async fn check(&self, command: SessionCommand, code: u32, text: &str) {
        self.start(command).await.finish(code, text).await;
    }
}

impl Client {
    async fn send(&mut self, kind: Request) {
        let mut buffer = BytesMut::new();
        frame::encode(&SessionRequest { kind: Some(kind) }, &mut buffer);
        self.socket.write_all(&buffer).await.unwrap();
    }

    async fn write(&mut self, text: &'static str, end: bool) {
        let (offset, data) = (self.sent, Bytes::from(text));
        self.sent += data.len() as u64;
        self.send(Request::Input(SessionInput { offset, data, end }))
            .await;
    }

    /// Handles one message, and returns the exit code if it has one.
    async fn receive(&mut self) -> Option<u32> {
        loop {
            if let Some(SessionResponse { kind }) = frame::decode(&mut self.buffer).unwrap() {
                match kind? {
                    Response::Exit(exit) => return Some(exit.code),
                    Response::Output(out) => self.output += &String::from_utf8_lossy(&out.data),
                    _ => {}
                }
                return None;
            }
            let read = tokio::time::timeout(DEADLINE, self.socket.read_buf(&mut self.buffer));
            assert!(matches!(read.await, Ok(Ok(1..))), "{:?}", self.output);
        }
    }

    async fn expect(&mut self, text: &str) {
        while !self.output.contains(text) {
            assert_eq!(self.receive().await, None, "{text:?}: {:?}", self.output);
        }
    }

    async fn finish(mut self, code: u32, text: &str) {
        self.expect(text).await;
        let mut exit = None;
        while exit.is_none() {
            exit = self.receive().await;
        }
        assert_eq!(exit, Some(code), "{:?}", self.output);
        self.send(Request::Close(SessionMarker {})).await;
    }

    /// Checks the size, resizing, echo and Ctrl-C of a session that runs `TERMINAL_SCRIPT`.
    async fn check_terminal(mut self) {
        self.expect("30 100\r\n").await;
        self.send(Request::Resize(TerminalSize { rows: 7, ..SIZE }))
            .await;
        self.write("\n", false).await;
        self.expect("7 100\r\n").await;
        self.write("cat\n", false).await;
        self.expect("cat\r\ncat\r\n").await;
        self.write("\x03", false).await;
        self.finish(130, "").await;
    }
}

/// Checks the behaviour that frontends with and without a container share, and stops the frontend.
async fn check_commands(frontend: &Frontend<'_>) {
    frontend
        .check(command(&["missing"]), 127, "\"missing\" not found")
        .await;
    frontend.check(command(&["/etc"]), 126, "execut").await;
    frontend
        .check(
            script("echo $EXTRA > /dev/stderr; exit 255"),
            255,
            "extra\n",
        )
        .await;
    frontend
        .check(
            command(&["grep", "-c", "^SigBlk:.0*$", "/proc/self/status"]),
            0,
            "1",
        )
        .await;
    // Descriptor 3 is the directory that `ls` reads.
    frontend
        .check(script("echo [$(ls /proc/self/fd)]"), 0, "[0 1 2 3]")
        .await;

    let mut default_shell = frontend.start(command(&[])).await;
    default_shell.write("echo $((6 * 7))", true).await;
    default_shell.finish(0, "42\n").await;

    let terminal = Some(SIZE);
    let interactive = SessionCommand {
        terminal,
        ..script(TERMINAL_SCRIPT)
    };
    frontend.start(interactive).await.check_terminal().await;
    frontend
        .check(
            SessionCommand {
                terminal,
                ..command(&["missing"])
            },
            127,
            "not found",
        )
        .await;

    let mut signalled = frontend.start(command(&["cat"])).await;
    signalled.send(Request::Signal(9)).await;
    signalled.finish(137, "").await;

    let mut last = frontend.start(script("echo started; read a")).await;
    last.expect("started").await;
    frontend
        .0
        .stop(frontend.1.assignment.id, DEADLINE)
        .await
        .unwrap();
    last.finish(137, "").await;
    frontend
        .check(command(&["true"]), 125, "the frontend has exited")
        .await;
}

/// Checks the behaviour of jobs. `spec` returns the launch for an id and a script.
async fn check_jobs(runtime: &Runtime, spec: impl Fn(u64, &str) -> Launch) {
    let mut exits = runtime.exits().await.unwrap();
    let attach = async |id, script, terminal| {
        let mut spec = spec(id, script);
        spec.assignment.job = Some(AssignedJob {
            terminal,
            attached: true,
            ..AssignedJob::default()
        });
        let frontend = Frontend(runtime, &spec);
        frontend.launch().await;
        frontend
            .check(command(&["echo", "exec"]), 0, "exec\n")
            .await;
        let open = new_session(Mode::Attach(SessionMarker {}));
        (spec.assignment.id, frontend.open(&open).await.unwrap())
    };

    let (_, mut piped) = attach(11, "cat; exit 3", None).await;
    piped.write("input\n", true).await;
    piped.finish(3, "input\n").await;
    let exit = exits.recv().await.unwrap().1;
    assert_eq!(exit.status(), ExitStatus::Code(3));
    assert!(exit.output.contains(&"input".into()), "{exit:?}");

    let terminal = Terminal {
        rows: SIZE.rows,
        columns: SIZE.columns,
    };
    let (_, interactive) = attach(12, TERMINAL_SCRIPT, Some(terminal)).await;
    interactive.check_terminal().await;

    let (id, _) = attach(13, "exec cat", None).await;
    let exit = runtime.stop(id, DEADLINE).await.unwrap();
    assert_eq!(exit.status(), ExitStatus::Signal(15));
}

/// Prints the properties that a command must share with its frontend.
const IDENTITY: &str = "(id; pwd; echo $PORT $HOME; ulimit -n; cat /proc/self/cgroup
    grep -E '^(Cap|Seccomp|NoNewPrivs)' /proc/self/status
    for ns in mnt net pid user; do readlink /proc/self/ns/$ns; done)";

fn record_identity() -> String {
    format!("{IDENTITY} > $TMPDIR/new; mv $TMPDIR/new $TMPDIR/identity")
}

async fn check_identity(frontend: &Frontend<'_>) {
    let wait = "until [ -e $TMPDIR/identity ]; do sleep 0.05; done";
    let compare = format!("{wait}; {IDENTITY} > $TMPDIR/own; cd $TMPDIR; diff own identity");
    frontend.check(script(&compare), 0, "").await;
}

#[tokio::test]
async fn sessions_of_plain_processes() {
    let node = crate::Node::start().await;
    let code = node.write_artefact(&[("file", "content")]);
    let new = |id, script: &str| crate::spec(id, crate::shell_line(script), code.clone());
    let spec = new(
        1,
        &format!("echo $$ > ~/pid; {}; exec sleep 600", record_identity()),
    );
    let frontend = Frontend(&node.runtime, &spec);
    frontend.launch().await;
    check_identity(&frontend).await;
    frontend.check(tool(&["pack", "file"]), 0, "content").await;
    if node.runtime.capabilities().own_uids {
        frontend.check(script("kill -0 $(cat ~/pid)"), 0, "").await;
    }
    if node.runtime.capabilities().landlock_abi > 0 {
        let outside = node.dir.path().join("outside");
        fs::write(&outside, "").unwrap();
        let outside = outside.to_str().unwrap();
        frontend
            .check(command(&["cat", outside]), 1, "denied")
            .await;
        frontend.check(tool(&["pack", outside]), 1, "denied").await;
    }

    let invalid = [
        command(&[""]),
        command(&["a\0"]),
        tool(&[]),
        script(&"x".repeat(70_000)),
    ];
    let invalid = invalid.map(|command| new_session(Mode::Start(command)));
    let resume = new_session(Mode::Resume(SessionMarker {}));
    assert!(matches!(frontend.open(&resume).await, Err(Error::Ended)));
    for open in invalid.iter().chain([&SessionOpen {
        id: "../f-1".into(),
        ..resume
    }]) {
        assert!(matches!(frontend.open(open).await, Err(Error::Invalid(_))));
    }
    // Simulate the directory that a session leaves after a power failure.
    let retry = new_session(Mode::Start(command(&["true"])));
    let directory = format!("node/worker/sessions/x-{}", retry.id);
    fs::create_dir(node.dir.path().join(directory)).unwrap();
    let error = frontend.open(&retry).await.err().unwrap().to_string();
    assert!(error.contains("is not started again"), "{error}");

    check_commands(&frontend).await;
    check_jobs(&node.runtime, new).await;
    node.finish().await;
}

#[tokio::test]
#[ignore = "long"]
async fn running_and_ended_sessions_are_limited() {
    let node = crate::Node::start().await;
    let mut spec = crate::spec(1, crate::shell_line("sleep 600"), node.write_artefact(&[]));
    spec.assignment.limits = Default::default();
    let frontend = Frontend(&node.runtime, &spec);
    frontend.launch().await;
    let mut clients = Vec::new();
    for _ in 0..256 {
        clients.push(frontend.start(command(&["true"])).await);
    }
    let extra = new_session(Mode::Start(command(&["true"])));
    assert!(matches!(frontend.open(&extra).await, Err(Error::TooMany)));
    for client in clients {
        client.finish(0, "").await;
    }
    eventually("only the frontend runs", async || {
        let all = node.supervisor.list().await.unwrap();
        (all.iter().filter(|process| process.is_alive()).count() == 1).then_some(())
    })
    .await;
    frontend.open(&extra).await.unwrap().finish(0, "").await;
    let directories = fs::read_dir(node.dir.path().join("node/worker/sessions"));
    // The worker keeps 64 ended sessions. The directories also include the extra session, and the
    // processes include that session and the frontend.
    assert_eq!(directories.unwrap().count(), 64 + 1);
    assert_eq!(node.supervisor.list().await.unwrap().len(), 64 + 2);
    node.finish().await;
}

#[tokio::test]
async fn a_new_agent_does_not_reuse_the_uid_of_a_job() {
    let node = crate::Node::start().await;
    if !node.runtime.capabilities().own_uids {
        return fleet_testing::skip("separate uids need root");
    }
    let agent = async || {
        let (supervisor, data_dir) = (node.supervisor.clone(), node.dir.path().join("node"));
        let volumes = data_dir.join(crate::harness::VOLUMES);
        Runtime::new(supervisor, data_dir, volumes, 799_999..800_000, settings())
            .await
            .unwrap()
    };
    let job = |id| {
        let mut spec = crate::spec(id, crate::shell_line("sleep 600"), node.write_artefact(&[]));
        spec.assignment.job = Some(AssignedJob::default());
        spec
    };
    Frontend(&agent().await, &job(1)).launch().await;
    let error = agent().await.prepare(&job(2)).unwrap_err();
    assert!(error.to_string().contains("are in use"), "{error}");
    node.finish().await;
}

#[tokio::test]
async fn sessions_of_containers() {
    let Some(node) = Node::start().await else {
        return;
    };
    let main = format!("{}; exec sleep 600", record_identity());
    let mut spec = node.spec(&main, |c| c.config.user = "app".into());
    spec.assignment
        .variables
        .insert("TMPDIR".into(), "/dev/shm".into());
    let frontend = Frontend(&node.runtime, &spec);
    frontend.launch().await;
    check_identity(&frontend).await;
    check_commands(&frontend).await;
    check_jobs(&node.runtime, |_, script| node.spec(script, |_| {})).await;
}

#[tokio::test]
async fn sessions_survive_the_supervisor_and_start_once() {
    let Some(mut node) = Node::start().await else {
        return;
    };
    let mut spec = node.spec("read a; exit 9", |_| {});
    spec.assignment.job = Some(AssignedJob {
        attached: true,
        ..AssignedJob::default()
    });
    let pid = node.launch(spec.clone()).await.pid.unwrap();
    let start = new_session(Mode::Start(script(
        "echo run >> /runs; read a; wc -l /runs",
    )));
    let attach = new_session(Mode::Attach(SessionMarker {}));
    let frontend = Frontend(&node.runtime, &spec);
    let mut job = frontend.open(&attach).await.unwrap();
    frontend.open(&start).await.unwrap().receive().await;

    kill(node.supervisor_pid, Signal::KILL);
    wait_for_exit(node.supervisor_pid).await;
    node.restart_agent().await;
    let mut retry = Frontend(&node.runtime, &spec).open(&start).await.unwrap();
    retry.write("\n", false).await;
    retry.finish(0, "1 /runs").await;
    eventually("a late retry is refused", async || {
        let late =
            node.runtime
                .open_session(spec.assignment.id, Some(&spec), &start, Compressed::None);
        matches!(late.await, Err(Error::Ended)).then_some(())
    })
    .await;

    kill(node.supervisor_pid, Signal::KILL);
    wait_for_exit(node.supervisor_pid).await;
    job.write("\n", false).await;
    job.finish(9, "").await;
    wait_for_exit(pid).await;
    node.restart_agent().await;
    assert_eq!(
        node.exit(spec.assignment.id).await.status(),
        ExitStatus::Code(9)
    );
    let directory = node
        .data_dir
        .join(format!("worker/sessions/f-{}", spec.assignment.id));
    assert_eq!(directory.metadata().unwrap().mode() & 0o777, 0o700);
    node.runtime.remove(spec.assignment.id).await.unwrap();
    assert!(!directory.exists());
}

async fn wait_for_exit(pid: u32) {
    eventually("the process ends", async || (!is_alive(pid)).then_some(())).await;
}
