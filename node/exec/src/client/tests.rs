//! The client with scripted responses.

use super::*;

/// The responses of each connection.
impl Transport for VecDeque<Vec<Response>> {
    async fn connect(&mut self, _: SessionOpen, _: Requests) -> Result<Responses, Status> {
        let kinds = futures::stream::iter(self.pop_front().unwrap());
        Ok(kinds
            .map(|kind| SessionResponse { kind: Some(kind) })
            .map(Ok)
            .boxed())
    }
}

/// Attaches to a job at byte 10 of its output. The connection then ends, and on the next one the
/// server continues at byte `offset`.
async fn reconnect_at(offset: u64, terminal: bool) -> Result<SessionExit, Error> {
    let opened = |output_offset| {
        Response::Opened(SessionOpened {
            output_offset,
            terminal,
        })
    };
    let exit = Response::Exit(SessionExit::default());
    let script = VecDeque::from([vec![opened(10)], vec![opened(offset), exit]]);
    let mode = Mode::Attach(SessionMarker {});
    let mut client = Client::open(script, mode, Duration::MAX).await?;
    let ((_sender, input), (output, _receiver)) = (mpsc::channel(1), mpsc::channel(1));
    client.run(Streams::new(input, output)).await
}

#[tokio::test]
async fn a_gap_in_the_output_is_an_error_only_without_a_terminal() {
    reconnect_at(10, false).await.unwrap();
    reconnect_at(15, true).await.unwrap();
    let result = reconnect_at(15, false).await;
    assert!(matches!(result, Err(Error::MissedOutput(5))), "{result:?}");
}
