//! Runs the event loop of a session in a thread, with real commands. A session relays the input and
//! output of one command to a client that can reconnect.

use std::{
    io::{PipeWriter, Read as _},
    os::unix::{net::UnixStream, process::CommandExt as _},
    thread::{self, JoinHandle},
};

use bytes::{Bytes, BytesMut};
use fleet_proto::v1::{SessionInput, SessionRequest, SessionResponse};
use rustix::process::Pid;

use super::*;
use crate::{WINDOW, frame};

const LONG_TIMEOUT: Duration = Duration::from_secs(120);

struct Fixture {
    directory: tempfile::TempDir,
    /// Writing to it makes the session send SIGTERM to the command.
    terminate: PipeWriter,
    thread: JoinHandle<ExitStatus>,
}

/// Starts `script` in a session. If `attached` is `Some`, the script runs as a job, and the value
/// is whether a client is about to attach.
fn start(script: &str, attached: Option<bool>, reconnect_timeout: Duration) -> Fixture {
    start_with(script, attached, reconnect_timeout, Compressed::None)
}

#[allow(clippy::zombie_processes, reason = "the session reaps it")]
fn start_with(
    script: &str,
    attached: Option<bool>,
    reconnect_timeout: Duration,
    compressed: Compressed,
) -> Fixture {
    let directory = tempfile::tempdir().unwrap();
    let (streams, [stdin, stdout, stderr]) = Streams::pipes().unwrap();
    // Reset the signal handlers, because SIGHUP is ignored if the tests run under nohup.
    let child = std::process::Command::new("env")
        .args(["--default-signal", "sh", "-c", script])
        .process_group(0)
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr)
        .spawn()
        .unwrap();
    let command = Command::new(Pid::from_child(&child), streams).unwrap();
    let (reader, terminate) = io::pipe().unwrap();
    let log = ["out", "err"].map(|name| File::create(directory.path().join(name)).unwrap());
    let options = Options {
        listener: UnixListener::bind(directory.path().join("socket")).unwrap(),
        terminate: reader.into(),
        reconnect_timeout,
        job: attached.map(|attached| Job { attached, log }),
        compressed,
    };
    Fixture {
        directory,
        terminate,
        thread: thread::spawn(|| run(command, options).unwrap()),
    }
}

impl Fixture {
    /// Connects as the client `id`, which already has the output before `output_offset`.
    fn connect(&self, id: &str, output_offset: u64) -> Peer {
        let socket = UnixStream::connect(self.directory.path().join("socket")).unwrap();
        socket.set_read_timeout(Some(LONG_TIMEOUT)).unwrap();
        let mut peer = Peer(socket, BytesMut::new());
        peer.send(Request::Open(SessionOpen {
            id: id.into(),
            mode: None,
            output_offset,
        }));
        peer
    }
}

struct Peer(UnixStream, BytesMut);

impl Peer {
    fn send(&mut self, kind: Request) {
        let mut buffer = BytesMut::new();
        frame::encode(&SessionRequest { kind: Some(kind) }, &mut buffer);
        self.0.write_all(&buffer).unwrap();
    }

    fn input(&mut self, offset: usize, data: &[u8], end: bool) {
        let (offset, data) = (offset as u64, Bytes::copy_from_slice(data));
        self.send(Request::Input(SessionInput { offset, data, end }));
    }

    fn receive(&mut self) -> Response {
        loop {
            if let Some(SessionResponse { kind }) = frame::decode(&mut self.1).unwrap() {
                return kind.unwrap();
            }
            let mut buffer = [0; MAX_CHUNK];
            let length = self.0.read(&mut buffer).unwrap();
            assert_ne!(length, 0, "the session closed the connection");
            self.1.extend_from_slice(&buffer[..length]);
        }
    }

    fn output(&mut self) -> Bytes {
        loop {
            if let Response::Output(output) = self.receive() {
                return output.data;
            }
        }
    }

    /// Returns the exit code and both outputs.
    fn finish(mut self) -> (u32, [String; 2]) {
        let mut texts = [String::new(), String::new()];
        loop {
            match self.receive() {
                Response::Output(output) => {
                    texts[usize::from(output.stderr)] += str::from_utf8(&output.data).unwrap();
                    self.send(Request::OutputAck(output.offset + output.data.len() as u64));
                }
                Response::Exit(exit) => {
                    self.send(Request::Close(SessionMarker {}));
                    return (exit.code, texts);
                }
                _ => {}
            }
        }
    }
}

#[test]
fn reconnecting_loses_and_repeats_nothing() {
    let session = start("cat; echo done >&2; exit 7", None, LONG_TIMEOUT);
    let data: Vec<u8> = (0..2 * WINDOW).map(|n| (n % 251) as u8).collect();
    let mut echoed: Vec<u8> = Vec::new();
    while echoed.len() < data.len() {
        let at = echoed.len();
        let mut peer = session.connect("a", at as u64);
        peer.input(at, &data[at..data.len().min(at + MAX_CHUNK)], false);
        // Keeps only part of the echo, so the next connection resumes both streams mid-message.
        echoed.extend(peer.output().iter().take(40_001));
    }
    assert!(echoed == data);
    let mut peer = session.connect("a", data.len() as u64);
    peer.input(data.len(), b"", true);
    while !matches!(peer.receive(), Response::Exit(_)) {}
    let again = session.connect("a", data.len() as u64);
    assert_eq!(again.finish(), (7, ["".into(), "done\n".into()]));
    assert_eq!(session.thread.join().unwrap().code(), Some(7));
}

#[test]
fn a_signal_overtakes_unread_input() {
    let session = start("exec sleep 600", None, LONG_TIMEOUT);
    let mut peer = session.connect("a", 0);
    for offset in (0..WINDOW).step_by(MAX_CHUNK) {
        peer.input(offset, &[0; MAX_CHUNK], false);
    }
    peer.send(Request::Signal(15));
    assert_eq!(peer.finish().0, 143);
}

#[test]
fn a_command_that_waits_in_splice_still_gets_input_and_signals() {
    let program = "import os, socket, threading\n\
        idle, other = socket.socketpair()\n\
        threading.Thread(target=os.splice, args=(idle.fileno(), 1, 100)).start()\n\
        while True: os.write(2, os.read(0, 1))";
    let session = start(&format!("exec python3 -c '{program}'"), None, LONG_TIMEOUT);
    let mut peer = session.connect("a", 0);
    for offset in 0..100 {
        peer.input(offset, b"x", false);
        assert_eq!(peer.output(), "x");
    }
    peer.send(Request::Signal(15));
    assert_eq!(peer.finish().0, 143);
}

#[test]
fn a_command_is_killed_after_a_close_an_input_gap_or_the_reconnect_timeout() {
    let gap = Request::Input(SessionInput {
        offset: 1,
        ..SessionInput::default()
    });
    let close = Request::Close(SessionMarker {});
    for (trap, request, signal) in [("-", gap, 1), ("-", close.clone(), 1), ("''", close, 9)] {
        let session = start(
            &format!("trap {trap} HUP; echo; exec cat"),
            None,
            LONG_TIMEOUT,
        );
        let mut peer = session.connect("a", 0);
        peer.output();
        peer.send(request);
        assert_eq!(session.thread.join().unwrap().signal(), Some(signal));
    }
    let abandoned = start("exec cat", None, Duration::from_millis(10));
    assert!(abandoned.thread.join().unwrap().signal().is_some());
}

#[test]
fn background_processes_do_not_keep_the_session_open() {
    for script in ["exec 3<&0; cat <&3 &", "while echo y; do :; done >&2 &"] {
        let session = start(&format!("{script} echo last"), None, LONG_TIMEOUT);
        let (code, [stdout, _]) = session.connect("a", 0).finish();
        assert_eq!((code, &*stdout), (0, "last\n"));
    }
}

#[test]
fn a_job_without_a_client_never_blocks_and_logs_everything() {
    for (attached, first) in [(false, "cat"), (true, "true")] {
        let script = format!("{first}; head -c 5000000 /dev/zero; echo >&2; exit 3");
        let job = start(&script, Some(attached), Duration::from_millis(10));
        assert_eq!(job.thread.join().unwrap().code(), Some(3));
        let size = |name| job.directory.path().join(name).metadata().unwrap().len();
        assert_eq!([size("out"), size("err")], [5_000_000, 1]);
    }
}

#[test]
fn an_attached_job_keeps_its_output_for_the_client() {
    let job = start("head -c 5000000 /dev/zero", Some(true), LONG_TIMEOUT);
    assert_eq!(job.connect("a", 0).finish().1[0].len(), 5_000_000);
}

#[test]
fn a_new_client_of_a_job_replaces_the_previous_one() {
    let mut job = start("exec cat", Some(true), LONG_TIMEOUT);
    let mut first = job.connect("a", 0);
    first.input(0, b"1", false);
    assert_eq!(first.output(), "1");
    let mut second = job.connect("b", 0);
    assert_eq!(second.output(), "1");
    assert!(matches!(
        job.connect("a", 1).receive(),
        Response::Replaced(_)
    ));
    second.input(0, b"2", false);
    assert_eq!(second.output(), "2");
    job.terminate.write_all(b"x").unwrap();
    assert_eq!(second.finish().0, 143);
}

#[test]
fn attaching_keeps_the_complete_input_of_the_previous_client() {
    let script = "trap 'exec wc -c' TERM; echo; while :; do sleep 0.05; done";
    let job = start(script, Some(true), LONG_TIMEOUT);
    let mut first = job.connect("a", 0);
    first.output();
    for offset in (0..WINDOW).step_by(MAX_CHUNK) {
        first.input(offset, &[0; MAX_CHUNK], offset + MAX_CHUNK == WINDOW);
    }
    first.send(Request::Close(SessionMarker {}));
    first.0.read_to_end(&mut Vec::new()).unwrap();
    let mut second = job.connect("b", 1);
    second.input(0, b"late", true);
    second.send(Request::Signal(15));
    assert_eq!(second.finish().1[0], format!("{WINDOW}\n"));
}

#[test]
fn a_command_reads_compressed_input_as_plain_data_and_is_killed_if_it_is_incomplete() {
    let input = zstd::encode_all(&vec![b'x'; 4 * WINDOW][..], 0).unwrap();
    for (missing, expected) in [(0, (0, "4194304\n")), (1, (137, ""))] {
        let session = start_with("exec wc -c", None, LONG_TIMEOUT, Compressed::Stdin);
        let mut peer = session.connect("a", 0);
        peer.input(0, &input[..input.len() - missing], true);
        let (code, [stdout, _]) = peer.finish();
        assert_eq!((code, stdout.as_str()), expected);
    }
}

#[test]
fn only_standard_output_is_compressed() {
    let script = "head -c 4194304 /dev/zero; echo done >&2";
    let session = start_with(script, None, LONG_TIMEOUT, Compressed::Stdout);
    let (mut peer, mut outputs) = (session.connect("a", 0), [Vec::new(), Vec::new()]);
    loop {
        match peer.receive() {
            Response::Output(it) => outputs[usize::from(it.stderr)].extend(it.data),
            Response::Exit(_) => break,
            _ => {}
        }
    }
    assert_eq!(zstd::decode_all(&*outputs[0]).unwrap(), vec![0; 4 * WINDOW]);
    assert_eq!(outputs[1], b"done\n");
}
