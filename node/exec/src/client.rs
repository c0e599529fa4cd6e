//! The client side of a session, which relays the input and output of a command on a node. The
//! command belongs to `fleet exec`, or is a job (`fleet run`). A job keeps running without a
//! client. The client reconnects without losing or repeating input or output, except that a job can
//! discard output in the meantime.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, error::Error as _, time::Duration};

use bytes::Bytes;
use fleet_proto::v1::{
    SessionExit, SessionInput, SessionMarker, SessionOpen, SessionOpened, SessionRequest,
    SessionResponse, TerminalSize, session_open::Mode, session_request::Kind as Request,
    session_response::Kind as Response,
};
use futures::{StreamExt as _, channel::mpsc::UnboundedSender, stream::BoxStream};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout, timeout_at},
};
use tonic::{Code, Status};

use crate::{MAX_CHUNK, WINDOW};

/// How long the client tries to reconnect. It is shorter than the time for which a node keeps a
/// session without a client.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(100);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(25);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub enum Input {
    Data(Bytes),
    Eof,
    Resize { rows: u16, columns: u16 },
    Signal(i32),
}

#[derive(Debug)]
pub enum Output {
    Stdout(Bytes),
    Stderr(Bytes),
    StdoutEnd,
}

/// The local end of a session.
pub struct Streams {
    /// Closing this channel ends the session, so keep a sender after [`Input::Eof`].
    pub input: mpsc::Receiver<Input>,
    /// Signals and terminal resizes, which must not wait behind input that the command does not
    /// read.
    pub urgent: mpsc::Receiver<Input>,
    /// Closing this channel ends the session.
    pub output: mpsc::Sender<Output>,
}

impl Streams {
    #[must_use]
    pub fn new(input: mpsc::Receiver<Input>, output: mpsc::Sender<Output>) -> Self {
        Self {
            input,
            urgent: mpsc::channel(1).1,
            output,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", .0.message())]
    Refused(Status),
    #[error("no connection to the session: {0}")]
    Disconnected(String),
    #[error("the local end of the session was closed")]
    Closed,
    #[error("another client attached to the job")]
    Replaced,
    #[error("missed {0} bytes of output while disconnected; read them with fleet logs")]
    MissedOutput(u64),
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        // Only a status that was made locally, from a transport error, has a source.
        let broken = status.source().is_some() || status.message().contains("h2 protocol error");
        let codes = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled];
        if broken || codes.contains(&status.code()) {
            Self::Disconnected(status.message().to_owned())
        } else {
            Self::Refused(status)
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(status) => status,
            Error::Disconnected(reason) => Self::unavailable(reason),
            Error::Closed | Error::Replaced | Error::MissedOutput(_) => {
                Self::aborted(error.to_string())
            }
        }
    }
}

pub type Requests = BoxStream<'static, SessionRequest>;
pub type Responses = BoxStream<'static, Result<SessionResponse, Status>>;

/// Opens the connections of one session.
pub trait Transport {
    /// Sends `open`, followed by `requests`.
    fn connect(
        &mut self,
        open: SessionOpen,
        requests: Requests,
    ) -> impl Future<Output = Result<Responses, Status>> + Send;
}

struct Connection {
    /// The channel needs no bound, because the protocol's flow control (`WINDOW`) limits it.
    requests: UnboundedSender<SessionRequest>,
    responses: Responses,
    opened: SessionOpened,
}

impl Connection {
    async fn open(
        transport: &mut impl Transport,
        open: &SessionOpen,
        time_limit: Duration,
    ) -> Result<Self, Error> {
        let deadline = Instant::now() + time_limit;
        let mut delay = MIN_RETRY_DELAY;
        let mut last_error = Error::Disconnected("no response in time".into());
        while Instant::now() < deadline {
            match timeout_at(deadline, Self::attempt(transport, open)).await {
                Ok(Err(error @ Error::Disconnected(_))) => last_error = error,
                Ok(result) => return result,
                Err(_) => break,
            }
            sleep(delay).await;
            delay = MAX_RETRY_DELAY.min(delay * 2);
        }
        Err(last_error)
    }

    async fn attempt(transport: &mut impl Transport, open: &SessionOpen) -> Result<Self, Error> {
        let (requests, queued) = futures::channel::mpsc::unbounded();
        let mut responses = transport.connect(open.clone(), queued.boxed()).await?;
        match receive(&mut responses).await? {
            Some(Response::Opened(opened)) => Ok(Self {
                requests,
                responses,
                opened,
            }),
            Some(Response::Replaced(_)) => Err(Error::Replaced),
            _ => Err(Status::internal("the node did not confirm the session").into()),
        }
    }

    fn send(&self, request: Request) {
        // The response stream reports a broken connection.
        let kind = Some(request);
        drop(self.requests.unbounded_send(SessionRequest { kind }));
    }
}

async fn receive(responses: &mut Responses) -> Result<Option<Response>, Error> {
    let ended = || Error::Disconnected("the stream ended".into());
    Ok(responses.next().await.ok_or_else(ended)??.kind)
}

/// An open session.
pub struct Client<T> {
    transport: T,
    connection: Connection,
    /// The first message of the next connection. Its offset is the end of the delivered output.
    resume: SessionOpen,
    /// Input that must wait, because at most `WINDOW` bytes may be unacknowledged.
    unsent: Bytes,
    unacknowledged: VecDeque<SessionInput>,
    input_offset: u64,
    size: Option<TerminalSize>,
    stdout_ended: bool,
}

impl<T: Transport> Client<T> {
    /// Starts a command or attaches to a job.
    ///
    /// # Errors
    /// If the session is refused, or no connection succeeds within `time_limit`.
    pub async fn open(mut transport: T, mode: Mode, time_limit: Duration) -> Result<Self, Error> {
        let mut open = SessionOpen {
            id: format!("{:032x}", rand::random::<u128>()),
            mode: Some(mode),
            output_offset: 0,
        };
        // Limit the retries. After `RECONNECT_TIMEOUT` the node may have forgotten the session, and
        // a retry would start the command again.
        let time_limit = time_limit.min(RECONNECT_TIMEOUT);
        let connection = Connection::open(&mut transport, &open, time_limit).await?;
        open.output_offset = connection.opened.output_offset;
        if matches!(open.mode, Some(Mode::Start(_))) {
            // If the session is lost, the command must not start again.
            open.mode = Some(Mode::Resume(SessionMarker {}));
        }
        Ok(Self {
            transport,
            connection,
            resume: open,
            unsent: Bytes::new(),
            unacknowledged: VecDeque::new(),
            input_offset: 0,
            size: None,
            stdout_ended: false,
        })
    }

    pub fn has_terminal(&self) -> bool {
        self.connection.opened.terminal
    }

    pub fn is_attached_to_job(&self) -> bool {
        matches!(self.resume.mode, Some(Mode::Attach(_)))
    }

    /// Passes input and output until the command exits. Call [`Self::close`] afterwards, also if
    /// the future was cancelled.
    ///
    /// # Errors
    /// If the session ends before the exit status has arrived.
    pub async fn run(&mut self, mut streams: Streams) -> Result<SessionExit, Error> {
        loop {
            match self.exchange(&mut streams).await {
                Err(Error::Disconnected(_)) => sleep(MIN_RETRY_DELAY).await,
                result => return result,
            }
            self.connection.requests.close_channel();
            self.connection =
                Connection::open(&mut self.transport, &self.resume, RECONNECT_TIMEOUT).await?;
            // A job keeps running without its client, so output may be lost. Without a terminal
            // that is an error, because a gap would corrupt redirected output.
            let next = self.connection.opened.output_offset;
            if next > self.resume.output_offset && !self.has_terminal() {
                return Err(Error::MissedOutput(next - self.resume.output_offset));
            }
            for input in &self.unacknowledged {
                self.connection.send(Request::Input(input.clone()));
            }
            if let Some(size) = self.size {
                self.connection.send(Request::Resize(size));
            }
        }
    }

    /// Releases the session: sends SIGHUP to a command that still runs, or detaches from a job.
    /// Waits at most `time_limit` for the node to confirm.
    pub async fn close(self, time_limit: Duration) {
        self.connection.send(Request::Close(SessionMarker {}));
        self.connection.requests.close_channel();
        drop(timeout(time_limit, self.connection.responses.count()).await);
    }

    /// Uses one connection. It reads responses even while the output is blocked, because
    /// acknowledgements of input arrive in the same stream.
    async fn exchange(&mut self, streams: &mut Streams) -> Result<SessionExit, Error> {
        let mut received = self.connection.opened.output_offset;
        // Chunks of output with their end offsets. The node sends at most `WINDOW` bytes ahead.
        let mut undelivered = VecDeque::new();
        let mut exit = None;
        loop {
            if let Some(exit) = exit.filter(|_| undelivered.is_empty()) {
                return Ok(exit);
            }
            self.fill_window();
            tokio::select! {
                response = receive(&mut self.connection.responses), if exit.is_none() => {
                    match response? {
                        Some(Response::Output(output)) => {
                            received = output.offset + output.data.len() as u64;
                            let kind = if output.stderr { Output::Stderr } else { Output::Stdout };
                            undelivered.push_back((kind(output.data), received));
                        }
                        Some(Response::StdoutEnd(_)) if !self.stdout_ended => {
                            undelivered.push_back((Output::StdoutEnd, received));
                        }
                        Some(Response::InputAck(offset)) => self.acknowledge(offset),
                        Some(Response::Exit(status)) => exit = Some(status),
                        Some(Response::Replaced(_)) => return Err(Error::Replaced),
                        _ => {}
                    }
                }
                Ok(permit) = streams.output.reserve(), if !undelivered.is_empty() => {
                    if let Some((output, end)) = undelivered.pop_front() {
                        self.stdout_ended |= matches!(output, Output::StdoutEnd);
                        permit.send(output);
                        self.resume.output_offset = end;
                        self.connection.send(Request::OutputAck(end));
                    }
                }
                input = streams.input.recv(), if self.unsent.is_empty() => {
                    self.accept(input.ok_or(Error::Closed)?);
                }
                Some(input) = streams.urgent.recv() => self.accept(input),
                () = streams.output.closed() => return Err(Error::Closed),
            }
        }
    }

    fn accept(&mut self, input: Input) {
        match input {
            Input::Data(data) => self.unsent = data,
            Input::Eof if self.unacknowledged.back().is_some_and(|last| last.end) => {}
            Input::Eof => self.send_input(Bytes::new(), true),
            Input::Resize { rows, columns } => {
                let (rows, columns) = (rows.into(), columns.into());
                let size = *self.size.insert(TerminalSize { rows, columns });
                self.connection.send(Request::Resize(size));
            }
            Input::Signal(signal) => self.connection.send(Request::Signal(signal)),
        }
    }

    fn fill_window(&mut self) {
        while !self.unsent.is_empty() {
            let oldest = self.unacknowledged.front();
            let in_flight = oldest.map_or(0, |oldest| self.input_offset - oldest.offset);
            let length = self.unsent.len().min(MAX_CHUNK);
            if in_flight + length as u64 > WINDOW as u64 {
                return;
            }
            let data = self.unsent.split_to(length);
            self.send_input(data, false);
        }
    }

    fn send_input(&mut self, data: Bytes, end: bool) {
        let offset = self.input_offset;
        self.input_offset += data.len() as u64;
        let input = SessionInput { offset, data, end };
        self.connection.send(Request::Input(input.clone()));
        self.unacknowledged.push_back(input);
    }

    /// Drops the input before `offset`. The end-of-input marker is never acknowledged, so it is
    /// sent again on the next connection.
    fn acknowledge(&mut self, offset: u64) {
        let done =
            |input: &SessionInput| !input.end && input.offset + input.data.len() as u64 <= offset;
        while self.unacknowledged.front().is_some_and(done) {
            self.unacknowledged.pop_front();
        }
    }
}
