//! Freezes all processes that have the same claim.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    Client, Connection, Error, Refusal, Request, Response, TIMEOUT, expect_done, unexpected,
};

/// How long processes may take to become frozen.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(2);

/// A handle to frozen processes. They are also thawed when the handle is dropped or the calling
/// process dies.
pub struct Frozen(Connection);

impl Client {
    /// Freezes all processes with this [claim](crate::Claim), and delays the start of new ones, for
    /// at most [`MAX_FREEZE`](crate::MAX_FREEZE).
    pub async fn freeze(&self, claim: &str) -> Result<Frozen, Error> {
        let claim = claim.to_owned();
        self.repeat(Request::Freeze { claim }, FREEZE_TIMEOUT).await
    }

    /// Like [`Self::freeze`] for a short time. It also freezes processes that are stopping, and fails
    /// if they are not all frozen within `timeout`.
    pub async fn freeze_briefly(
        &self,
        claims: Vec<String>,
        timeout: Duration,
    ) -> Result<Frozen, Error> {
        self.repeat(Request::FreezeBriefly { claims }, timeout)
            .await
    }

    /// Returns the processes with these claims, and their descendants. Refuses with
    /// [`Refusal::NotReady`] unless [`Self::renew_lease`] has fenced the claims.
    pub async fn fenced_users(&self, claims: Vec<String>) -> Result<Vec<u32>, Error> {
        match self.call(Request::FencedUsers { claims }, TIMEOUT).await? {
            Response::Pids { pids } => Ok(pids),
            _ => Err(unexpected()),
        }
    }

    async fn repeat(&self, request: Request, timeout: Duration) -> Result<Frozen, Error> {
        let connection = self.open().await?;
        let deadline = Instant::now() + timeout;
        loop {
            let reply = connection.call(request.clone(), TIMEOUT).await;
            match reply.and_then(expect_done) {
                Err(error)
                    if error.refusal() == Some(Refusal::NotReady) && Instant::now() < deadline =>
                {
                    sleep(POLL).await;
                }
                result => return result.map(|()| Frozen(connection)),
            }
        }
    }
}

impl Frozen {
    /// Thaws the processes. Succeeds only if they were frozen the whole time.
    pub async fn thaw(self) -> Result<(), Error> {
        expect_done(self.0.call(Request::Thaw, TIMEOUT).await?)
    }
}
