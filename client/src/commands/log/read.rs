//! `fleet logs`, and the stream that `log view` shares with it.

use fleet_proto::v1::logs_client::LogsClient;
use fleet_proto::v1::{LogLine, ReadLogsRequest, ReadLogsResponse, Receipt};

use crate::args::LogsArgs;
use crate::connection::Next;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::output::{Console, to_json_line};
use crate::session::Session;
use crate::view::OutputLine;

pub(crate) async fn logs(session: &mut Session, options: LogsArgs) -> Result {
    let literal = options.filter.as_deref().map(regex::escape);
    let request = ReadLogsRequest {
        app: session.app().await?,
        environment: session.environment(),
        target: options.target.or(options.service).unwrap_or_default(),
        release: options.release.unwrap_or_default(),
        since: options.since.map(|time| session.instant(time)),
        until: options.until.map(|time| session.instant(time)),
        tail: options.tail,
        grep: options.grep.or(literal).unwrap_or_default(),
        follow: options.follow,
        ..ReadLogsRequest::default()
    };
    print_lines(session, request).await
}

/// Prints the last lines of a service in the release of `receipt`, on standard error.
pub(crate) async fn print_last_lines(
    session: &mut Session,
    receipt: &Receipt,
    service: &str,
) -> Result {
    let request = ReadLogsRequest {
        app: receipt.app.clone(),
        environment: receipt.environment.clone(),
        release: receipt.release_id.clone(),
        target: service.to_owned(),
        tail: Some(20),
        ..ReadLogsRequest::default()
    };
    let connection = session.connection().await?;
    let receive = |_: &mut ReadLogsRequest, response: ReadLogsResponse| {
        for line in &response.lines {
            session
                .console
                .eprintln(OutputLine::from(line).text(false).trim_end());
        }
        Ok(Next::stop_if(response.complete))
    };
    connection
        .follow(LogsClient::read_logs, request, receive)
        .await
}

pub(super) async fn print_lines(session: &mut Session, request: ReadLogsRequest) -> Result {
    let (json, colour) = (session.console.is_json(), session.console.stdout_has_colour);
    print(session, request, |line| {
        let line = OutputLine::from(line);
        if json {
            to_json_line(&line)
        } else {
            line.text(colour)
        }
    })
    .await
}

/// Prints the lines as they arrive. A broken stream resumes on any node.
pub(super) async fn print(
    session: &mut Session,
    mut request: ReadLogsRequest,
    mut format: impl FnMut(&LogLine) -> String,
) -> Result {
    if let Some((since, until)) = request.since.zip(request.until)
        && since.unix_ms > until.unix_ms
    {
        return Err(Failure::usage("the start time is after the end time"));
    }
    request.stale = session.globals.stale;
    // Opening a stream is retried for 30 s, so make a unary call first to report an unreachable
    // cluster at once.
    session.get_app(request.app.clone(), request.stale).await?;

    let connection = session.connection().await?;
    let mut reported_missing = Vec::new();

    let receive = |request: &mut ReadLogsRequest, response: ReadLogsResponse| {
        let text: String = response.lines.iter().map(&mut format).collect();
        session.console.write(&text)?;
        // `missing` names the sources whose logs could not be read. Without --follow, the warnings
        // about them are printed after the last line, where they do not scroll away.
        if request.follow || response.complete {
            for source in response
                .missing
                .iter()
                .filter(|s| !reported_missing.contains(*s))
            {
                warn_missing(&mut session.console, source);
            }
            reported_missing = response.missing;
        }
        request.resume_token = response.resume_token;
        Ok(Next::stop_if(response.complete))
    };
    let hint = "to continue, repeat the command with --since";
    let lines = connection.follow(LogsClient::read_logs, request, receive);
    let result = lines.await;
    result.map_err(|failure| failure.hint_for(Exit::TimedOut, hint))
}

pub(super) fn warn_missing(console: &mut Console, source: &str) {
    console.warn(format!("logs are missing from {source}"));
}
