//! Freezes all processes that have the same claim.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Client, Connection, Error, Refusal, Request, TIMEOUT, expect_done};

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
        let connection = self.open().await?;
        let deadline = Instant::now() + FREEZE_TIMEOUT;
        loop {
            let claim = claim.to_owned();
            let reply = connection.call(Request::Freeze { claim }, TIMEOUT).await;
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
