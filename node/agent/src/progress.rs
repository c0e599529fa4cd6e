//! Streams progress lines to the client of a long-running call to this node's agent, such as
//! `fleet node leave`.

use fleet_proto::v1::LocalProgress;
use tokio::sync::mpsc;
use tonic::Status;

#[derive(Clone)]
pub(super) struct Progress(mpsc::Sender<Result<LocalProgress, Status>>);

impl Progress {
    pub(super) fn new(lines: mpsc::Sender<Result<LocalProgress, Status>>) -> Self {
        Self(lines)
    }

    /// Sends one line. A disconnected client is ignored.
    pub(super) async fn report(&self, text: &str) {
        let _ = self
            .0
            .send(Ok(LocalProgress {
                text: text.to_owned(),
            }))
            .await;
    }

    pub(super) async fn fail(&self, status: Status) {
        let _ = self.0.send(Err(status)).await;
    }
}
