//! The attempts at a request: choose, connect, send; again elsewhere when that may help.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::response::Parts;
use tokio::sync::watch;

use super::body::{Progress, RequestBody};
use super::clock;
use super::handoff::Handoff;
use super::headers::is_grpc;
use super::http1::Broken;
use super::interim::Interim;
use super::limits;
use super::load::Outcome;
use super::observe::Account;
use super::outgoing::Outgoing;
use super::pages::Reason;
use super::pin::{Asked, Choice};
use super::proxy::{millis, now_ms};
use super::retry::{self, Budget, Facts, Failure};
use super::routes::Routes;
use super::slot::FrontendId;
use super::table::Environment;
use super::upstream::{Connection, Exchange, Pin, Pool, SendError, Wanted};

/// The head of a response, and what keeps the frontend busy until its end.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) head: Parts,
    /// Boxed: it goes through many hands.
    pub(super) exchange: Box<Exchange>,
}

/// Why no frontend answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoAnswer {
    UnknownHost,
    NoTable,
    Refused,
    Maintenance,
    NobodyHealthy,
    Failed(Failure),
}

/// What all attempts at one request share.
#[derive(Debug)]
pub(super) struct Attempts<'a> {
    pub(super) routes: &'a Routes<Pool>,
    pub(super) handoff: &'a Handoff,
    pub(super) host: &'a str,
    /// `None` if the client gets no interim responses.
    pub(super) interim: Option<&'a Interim>,
    /// Between two pieces of its body.
    pub(super) body_time: Duration,
    /// Who asks.
    pub(super) client: IpAddr,
    pub(super) started: Instant,
}

/// What is remembered from attempt to attempt.
#[derive(Debug, Default)]
struct Memory {
    tried: Vec<FrontendId>,
    /// Repeats since the last table for which the request was held.
    repeats: u32,
    /// Failed attempts that a frontend may have noticed.
    sent: u32,
    /// The last attempt failed, and the next one has not been granted yet.
    unanswered: bool,
    /// A connection that had rested failed, so rested ones are not trusted any more.
    fresh_only: bool,
    /// The frontend whose connection broke during the request, which the request may have crashed.
    broke: Option<Break>,
    deposited: bool,
    failure: Option<Failure>,
    /// From the first time that the request was held.
    held_until: Option<tokio::time::Instant>,
    held: Option<Held>,
}

#[derive(Clone, Copy, Debug)]
struct Break {
    frontend: FrontendId,
    /// The connection had been idle, so the frontend may just have closed it.
    reused: bool,
}

/// Waiting for routes that can serve the request.
#[derive(Debug)]
struct Held {
    /// None during an attempt: who listens for tables is counted as a request that waits for one.
    changes: Option<watch::Receiver<u64>>,
    /// Those that could not.
    version: Option<Arc<Environment<Pool>>>,
}

/// One attempt's end.
enum Attempt {
    Answered(Answer),
    /// Nothing was sent, for the connection had ended while it rested. Another one may do.
    Unsent(RequestBody),
    Failed(Lost),
}

/// An attempt without an answer.
struct Lost {
    failure: Failure,
    /// The request's body, unless some of it is gone.
    body: Option<RequestBody>,
    /// The connection had rested: its end is no news of the frontend, which may be tried again.
    rested: bool,
}

impl Attempts<'_> {
    /// Tries until a frontend answers or nothing more may be tried.
    pub(super) async fn run(
        &self,
        outgoing: &Outgoing<'_>,
        mut body: RequestBody,
        account: &mut Account,
    ) -> Result<Answer, NoAnswer> {
        let mut memory = Memory::default();
        let harmless = |failure| {
            retry::harmless(Facts {
                failure,
                idempotent: outgoing.method.is_idempotent(),
                has_body: outgoing.progress.is_some(),
            })
        };
        let repeatable = harmless(Failure::Unreachable);
        loop {
            let (pin, begun) = self.choose(&mut memory, outgoing).await?;
            account.chosen(&pin);
            let id = pin.slot.id;
            if !std::mem::replace(&mut memory.deposited, true) {
                pin.environment.kept.budget.deposit();
            }
            let wanted = Wanted {
                fresh: memory.fresh_only,
                repeatable,
                now: begun,
            };
            let lost = match self.attempt((pin, begun), outgoing, body, wanted).await {
                Attempt::Answered(answer) => return Ok(answer),
                Attempt::Unsent(unsent) => {
                    body = unsent;
                    continue;
                }
                Attempt::Failed(lost) => lost,
            };
            let failure = lost.failure;
            let broke_again = failure == Failure::ClosedEarly && memory.broke.is_some();
            memory.lost(id, &lost);
            account.lost(failure != Failure::NotConnected);
            // Of a request without one, nothing can be gone.
            let again = lost.body.or(repeatable.then_some(RequestBody::Absent));
            body = match again {
                Some(body) if harmless(failure) && !broke_again => body,
                _ => return Err(NoAnswer::Failed(failure)),
            };
        }
    }

    /// Chooses a frontend, and says when; waits a moment for a table when nobody can be chosen.
    async fn choose(
        &self,
        memory: &mut Memory,
        outgoing: &Outgoing<'_>,
    ) -> Result<(Pin, Instant), NoAnswer> {
        loop {
            let now = clock::now();
            let now_ms = millis(now.duration_since(self.started));
            let choice = self.routes.acquire(&Asked {
                host: self.host,
                client: self.client,
                headers: &outgoing.headers,
                tried: &memory.tried,
                entropy: rand::random(),
                now_ms,
            });
            let hold = match choice {
                Choice::Pinned(pin) if memory.spares(&pin, now_ms) => {
                    memory.tried.push(pin.slot.id);
                    continue;
                }
                Choice::Pinned(pin) if memory.grants(&pin.environment.kept.budget) => {
                    if let Some(held) = &mut memory.held {
                        held.changes = None;
                    }
                    return Ok((pin, now));
                }
                // No more repeats; but nobody got the request, so it can wait for a new table.
                Choice::Pinned(pin) if memory.failure == Some(Failure::NotConnected) => {
                    pin.environment.spec.settings.hold
                }
                Choice::Pinned(_) => Duration::ZERO,
                Choice::Refused => return Err(NoAnswer::Refused),
                Choice::Maintenance => return Err(NoAnswer::Maintenance),
                Choice::Unknown if self.routes.known() => return Err(NoAnswer::UnknownHost),
                Choice::Unknown => return Err(NoAnswer::NoTable),
                Choice::Nobody(settings) => settings.hold,
            };
            if hold.is_zero() || !Box::pin(memory.wait(self, hold)).await {
                let failed = memory.failure.map(NoAnswer::Failed);
                return Err(failed.unwrap_or(NoAnswer::NobodyHealthy));
            }
        }
    }

    async fn attempt(
        &self,
        (pin, begun): (Pin, Instant),
        outgoing: &Outgoing<'_>,
        body: RequestBody,
        wanted: Wanted,
    ) -> Attempt {
        let mut connection = match Connection::to(&pin.slot, wanted, self.handoff).await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(frontend = pin.slot.id, %error, "no connection");
                if !error.is_ours() {
                    pin.slot.ended(Outcome::Lost, now_ms(self.started));
                }
                return Attempt::Failed(Lost::unsent(body));
            }
        };
        pin.slot.begins();
        connection.ask(outgoing, body);
        let head = pin.response_timeout();
        let patience = Patience {
            head,
            // Calls of gRPC may be silent on both sides from the first moment.
            body: match outgoing.progress.is_some() && is_grpc(&outgoing.headers) {
                true => self.body_time.max(head),
                false => self.body_time,
            },
            repeatable: wanted.repeatable,
        };
        let progress = outgoing.progress.as_deref();
        let sent = patience
            .wait(&mut connection, progress, self.interim, begun)
            .await;
        let ended = clock::now();
        let now = millis(ended.duration_since(self.started));
        let error = match sent {
            Ok(head) => {
                let (status, after) = (head.status.as_u16(), ended.duration_since(begun));
                pin.slot.ended(Outcome::Answered { status, after }, now);
                let exchange = Box::new(Exchange::new(connection, pin));
                return Attempt::Answered(Answer { head, exchange });
            }
            Err(error) => error,
        };
        let (lost, blamed) = match error {
            SendError::Unsent(body) if connection.reused => return Attempt::Unsent(body),
            SendError::Unsent(body) => (Lost::unsent(body), true),
            // One refusal is normal when a connection is full or closes, and the same frontend may be tried again.
            SendError::Refused(body) => {
                let (rested, lost) = (!wanted.fresh, Lost::unsent(body));
                (Lost { rested, ..lost }, !rested)
            }
            SendError::Failed(error) => {
                tracing::debug!(frontend = pin.slot.id, %error, "no response");
                Lost::broken(&error, connection.rested(), progress)
            }
            SendError::TimedOut => (Lost::gone(Failure::TimedOut), true),
            SendError::ClientTimedOut => (Lost::gone(Failure::ClientTimedOut), false),
        };
        if blamed {
            pin.slot.ended(Outcome::Lost, now);
        }
        Attempt::Failed(lost)
    }
}

/// How long a request is waited for.
#[derive(Clone, Copy, Debug)]
struct Patience {
    /// For the head of the response, since the last byte of the request's body that moved: an upload may
    /// take as long as it likes.
    head: Duration,
    /// For a client that owes the rest of its body.
    body: Duration,
    /// The request may be sent again, so a machine that is gone is not waited for long.
    repeatable: bool,
}

impl Patience {
    /// Sends what `connection` was asked, and waits for the head of the response.
    async fn wait(
        self,
        connection: &mut Connection,
        progress: Option<&Progress>,
        interim: Option<&Interim>,
        begun: Instant,
    ) -> Result<Parts, SendError> {
        // Since what moved last, and for whom.
        let now_due = || {
            // In this order, for the other side writes them in the other.
            let client = progress.is_some_and(Progress::waits_for_client);
            let moved = progress.map_or(begun, |body| body.moved().max(begun));
            (moved + if client { self.body } else { self.head }, client)
        };
        let mut looked = begun;
        // Most are answered long before anything needs to be asked of the kernel.
        let mut late = self.repeatable.then_some(limits::LATE);
        loop {
            let (mut until, _) = now_due();
            // Whose turn it is may change meanwhile.
            if progress.is_some_and(|progress| !progress.is_done()) {
                until = until.min(looked + self.body.min(self.head));
            }
            let until = late.map_or(until, |late| until.min(looked + late));
            if let Some(head) = connection.head(until, interim).await {
                if self.repeatable && late.is_none() {
                    connection.bear(None);
                }
                return head;
            }
            looked = Instant::now();
            if late.take().is_some() {
                connection.bear(Some(limits::UNACKNOWLEDGED));
            }
            match now_due() {
                (due, _) if looked < due => {}
                (_, true) => return Err(SendError::ClientTimedOut),
                (_, false) => return Err(SendError::TimedOut),
            }
        }
    }
}

/// What an error means for the question of repeating, and whether it is the client's.
fn meaning(error: &Broken) -> (Failure, bool) {
    let silent = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
    match error {
        Broken::Client(_) => (Failure::Malformed, true),
        Broken::Malformed(_) => (Failure::Malformed, false),
        // The kernel gave the connection up because nothing was acknowledged any more.
        Broken::Io(error) if silent(error) => (Failure::Unreachable, false),
        Broken::Io(_) | Broken::Ended => (Failure::ClosedEarly, false),
        Broken::Stream(error) if error.is_user() => (Failure::Malformed, true),
        Broken::Stream(error) if error.is_parse() => (Failure::Malformed, false),
        Broken::Stream(error) => {
            let cause = std::error::Error::source(error);
            let cause = cause.and_then(|cause| cause.downcast_ref::<io::Error>());
            match cause.is_some_and(silent) {
                true => (Failure::Unreachable, false),
                false => (Failure::ClosedEarly, false),
            }
        }
    }
}

impl Lost {
    fn unsent(body: RequestBody) -> Self {
        Self {
            failure: Failure::NotConnected,
            body: Some(body),
            rested: false,
        }
    }

    /// Also returns whether the failure counts against the frontend.
    fn broken(error: &Broken, reused: bool, progress: Option<&Progress>) -> (Self, bool) {
        let (failure, mut by_client) = meaning(error);
        // The engine of HTTP/2 does not say whose fault it is.
        by_client |= progress.is_some_and(|body| body.has_failed() || body.is_too_large());
        let stale = [Failure::ClosedEarly, Failure::Malformed].contains(&failure);
        let rested = reused && stale && !by_client;
        let lost = Self {
            // What could not be read there may be left over from the exchange before.
            failure: if rested {
                Failure::ClosedEarly
            } else {
                failure
            },
            body: None,
            rested,
        };
        (lost, !rested && !by_client)
    }

    /// Some of the request is gone, and repeating it is out of the question.
    fn gone(failure: Failure) -> Self {
        Self {
            failure,
            body: None,
            rested: false,
        }
    }
}

impl Memory {
    fn lost(&mut self, id: FrontendId, lost: &Lost) {
        self.unanswered = true;
        self.sent += u32::from(lost.failure != Failure::NotConnected);
        self.failure = Some(lost.failure);
        if lost.failure == Failure::ClosedEarly {
            let (frontend, reused) = (id, lost.rested);
            self.broke = Some(Break { frontend, reused });
        }
        if lost.rested {
            self.fresh_only = true;
        } else {
            self.tried.push(id);
        }
    }

    /// Whether the chosen frontend must not get a request that may have crashed another one, because no healthy
    /// frontend would be left.
    fn spares(&self, chosen: &Pin, now_ms: u64) -> bool {
        let Some(broke) = self.broke else {
            return false;
        };
        if broke.reused && chosen.slot.id == broke.frontend {
            return false;
        }
        let is_other = |id| id != chosen.slot.id && id != broke.frontend;
        let mut others = chosen.pool().iter().filter(|slot| is_other(slot.id));
        !others.any(|slot| !slot.is_ejected(now_ms) && !self.tried.contains(&slot.id))
    }

    /// Whether there may be another attempt just now.
    fn grants(&mut self, budget: &Budget) -> bool {
        if self.unanswered {
            if !retry::another(self.repeats) || !budget.withdraw() {
                return false;
            }
            self.repeats += 1;
            self.unanswered = false;
        }
        true
    }

    /// Whether looking at the table again may help; returns when it does, or at the end of the
    /// time that a request is held.
    async fn wait(&mut self, asked: &Attempts<'_>, hold: Duration) -> bool {
        let now = tokio::time::Instant::now();
        let until = *self.held_until.get_or_insert(now + hold);
        let version = || asked.routes.leads(asked.host, 0).version;
        let Some(held) = &mut self.held else {
            // A table that came before this subscription is seen by looking once more.
            self.held = Some(Held {
                changes: Some(asked.routes.changes()),
                version: version(),
            });
            return true;
        };
        // Others' routes change as well, and would have all that wait try in vain at once.
        // Known by its address, which is nobody else's for as long as `held` keeps it.
        let known = held.version.as_ref().map(|known| Arc::as_ptr(known).addr());
        let changes = held.changes.get_or_insert_with(|| asked.routes.changes());
        // Also one that came during the last attempt.
        let changed = async {
            while version().map(|now| Arc::as_ptr(&now).addr()) == known {
                changes.changed().await?;
            }
            Ok::<(), watch::error::RecvError>(())
        };
        let changed = tokio::time::timeout_at(until, changed).await;
        held.version = version();
        // A new table may say otherwise of those where the request failed.
        self.tried.clear();
        self.repeats = self.sent;
        // With this table it is the first attempt, unless a frontend has seen one.
        self.unanswered &= self.sent > 0;
        matches!(changed, Ok(Ok(())))
    }
}

impl NoAnswer {
    /// What the client is told.
    pub(super) fn reason(self, host: &str) -> Reason<'_> {
        match self {
            Self::UnknownHost => Reason::UnknownHost(host),
            Self::NoTable => Reason::NoTable,
            Self::Refused => Reason::Refused(host),
            Self::Maintenance => Reason::Maintenance(host),
            Self::NobodyHealthy | Self::Failed(Failure::NotConnected) => {
                Reason::NobodyHealthy(host)
            }
            Self::Failed(Failure::ClosedEarly | Failure::Unreachable | Failure::Malformed) => {
                Reason::BadGateway(host)
            }
            Self::Failed(Failure::TimedOut) => Reason::Timeout(host),
            Self::Failed(Failure::ClientTimedOut) => Reason::SlowBody,
        }
    }
}
