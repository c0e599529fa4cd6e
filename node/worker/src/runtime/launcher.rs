//! Asks the supervisor to start frontends and steps. A step runs to completion, as a hook or a
//! build does. Only starts of frontends are throttled.

use std::sync::Arc;

use tokio::sync::{Mutex, Semaphore, broadcast};

use super::EXIT_CHANNEL_CAPACITY;
use fleet_supervisor::{Client, Error, EventKind, ProcessInfo, ProcessSpec, Refusal};

/// The supervisor has one thread and handles calls in order. A long queue of starts would delay
/// stops, and the periodic calls without which the supervisor kills singletons.
const CONCURRENT_STARTS: usize = 16;

pub(super) struct Launcher {
    supervisor: Client,
    starts: Semaphore,
    /// One subscription to process exits for all calls of `run`. Each subscription is a connection,
    /// and the supervisor accepts only a few.
    exits: Mutex<Option<broadcast::WeakSender<Arc<ProcessInfo>>>>,
}

impl Launcher {
    pub(super) fn new(supervisor: Client) -> Self {
        Self {
            supervisor,
            starts: Semaphore::new(CONCURRENT_STARTS),
            exits: Mutex::default(),
        }
    }

    pub(super) async fn start(&self, spec: ProcessSpec) -> Result<ProcessInfo, Error> {
        let _permit = self.starts.acquire().await;
        self.start_once(spec).await
    }

    /// Starts a process. An id always names the same frontend or step, so if it exists with another
    /// spec, that process comes from an earlier call and is returned.
    async fn start_once(&self, spec: ProcessSpec) -> Result<ProcessInfo, Error> {
        let id = spec.id.clone();
        match self.supervisor.start(spec).await {
            Err(error) if error.refusal() == Some(Refusal::Conflict) => {
                let mut all = self.supervisor.list().await?.into_iter();
                all.find(|process| process.id == id).ok_or(error)
            }
            result => result,
        }
    }

    /// Starts a step, unless it was started before, and waits until it has ended.
    pub(super) async fn run(&self, spec: ProcessSpec) -> Result<ProcessInfo, Error> {
        loop {
            // Subscribe before the start, so that the exit cannot be missed.
            let mut exits = self.subscribe().await?;
            // Bypass the semaphore: a step can be stopped at any time, and the stop must not
            // overtake its start.
            let process = self.start_once(spec.clone()).await?;
            if !process.is_alive() {
                return Ok(process);
            }
            while let Ok(ended) = exits.recv().await {
                // A restarted frontend runs its steps again with the same ids, so also compare the
                // start time.
                if ended.id == process.id && ended.started_at == process.started_at {
                    return Ok(Arc::unwrap_or_clone(ended));
                }
            }
            // The supervisor exited, or this receiver fell behind.
        }
    }

    async fn subscribe(&self) -> Result<broadcast::Receiver<Arc<ProcessInfo>>, Error> {
        let mut exits = self.exits.lock().await;
        if let Some(sender) = exits.as_ref().and_then(broadcast::WeakSender::upgrade) {
            return Ok(sender.subscribe());
        }
        let mut events = self.supervisor.events().await?;
        let (sender, receiver) = broadcast::channel(EXIT_CHANNEL_CAPACITY);
        *exits = Some(sender.downgrade());
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                // The task ends when no step is waiting. The next step subscribes again.
                if event.kind == EventKind::Exited && sender.send(Arc::new(event.process)).is_err()
                {
                    return;
                }
            }
        });
        Ok(receiver)
    }
}
