//! One log line of a frontend, a build, or a job.

use std::sync::LazyLock;

use fleet_proto::v1::{LogLine, LogStream};
use regex::Regex;
use serde::Serialize;

use crate::output::{Time, escape};

static COLOUR_CODES: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("\x1b\\[[0-9;:]*m").expect("the pattern is valid"));

#[derive(Debug, Serialize)]
pub(crate) struct OutputLine<'a> {
    at: String,
    /// Group and frontend, such as `web/web-12`.
    source: &'a str,
    service: &'a str,
    /// The name of the frontend or job, or the id of the build.
    frontend: &'a str,
    /// `init`, `post-start` or `pre-stop`; empty for the main process.
    step: &'a str,
    /// The name under which the log is stored, such as that of the service, `run` or `build`.
    group: &'a str,
    release: &'a str,
    release_id: &'a str,
    node: &'a str,
    stream: &'static str,
    text: &'a str,
}

impl<'a> From<&'a LogLine> for OutputLine<'a> {
    fn from(line: &'a LogLine) -> Self {
        Self {
            at: Time(line.at).to_the_millisecond(),
            source: &line.source,
            service: &line.service,
            frontend: &line.frontend,
            step: &line.step,
            group: &line.group,
            release: &line.release,
            release_id: &line.release_id,
            node: &line.node,
            stream: match line.stream() {
                LogStream::Stdout | LogStream::Unspecified => "stdout",
                LogStream::Stderr => "stderr",
                LogStream::Fleet => "fleet",
            },
            text: &line.text,
        }
    }
}

impl OutputLine<'_> {
    /// `web web-12 2019-01-01T00:00:49.120Z [stderr] text`.
    pub(crate) fn text(&self, colour: bool) -> String {
        let paint = |code: u32, text: String| match colour {
            true => format!("\x1b[{code}m{text}\x1b[0m"),
            false => text,
        };
        let service = if self.service.is_empty() {
            self.group
        } else {
            self.service
        };
        // Derive one of the ANSI colours green to cyan from the frontend's name, so that `web-1`
        // and `web-2` differ.
        let code = 32 + self.frontend.bytes().map(u32::from).sum::<u32>() % 5;
        let label = paint(code, escape(&format!("{service} {}", self.frontend)));
        let mut line = format!("{label} {} ", self.at);
        // ANSI code 2 is dim and 31 is red.
        for (tag, default_tag, code) in [
            (self.group, service, 2),
            (self.step, "", 2),
            (self.stream, "stdout", 31),
        ] {
            if tag != default_tag {
                line += &paint(code, format!("[{}]", escape(tag)));
                line.push(' ');
            }
        }
        // Remove the app's colour codes, which would be unreadable when escaped. Keep tabs, which
        // indent stack traces.
        let text = COLOUR_CODES.replace_all(self.text.trim_end_matches('\r'), "");
        let parts: Vec<_> = text.split('\t').map(escape).collect();
        line + &parts.join("\t") + "\n"
    }
}
