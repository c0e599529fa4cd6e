//! The server's side of a push, apart from the pack itself: see gitprotocol-pack(5).

use std::{collections::BTreeSet, io};

use anyhow::{Context as _, Result, bail, ensure};
use fleet_model::build::git::{CommitId, Repository};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

pub(super) const FLUSH: &str = "0000";

const CAPABILITIES: &str = "report-status delete-refs side-band-64k ofs-delta push-options";

const MAX_REFS: usize = 20;
/// The limit on packets before a flush. A shallow clone sends one for each boundary commit.
const MAX_PACKETS: usize = 1000;
const MAX_PACKET: usize = 1024;
/// The maximum number of characters in a line sent to the user. Even when escaped, it stays below
/// Git's packet limit; `MAX_PACKET` applies only to received packets.
const MAX_LINE: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) updates: Vec<RefUpdate>,
    pub(super) shallow: Vec<CommitId>,
    /// `git push -o force`.
    pub(super) force: bool,
    sideband: bool,
}

#[derive(Debug)]
pub(super) struct RefUpdate {
    pub(super) name: String,
    pub(super) old: Option<CommitId>,
    /// `None` deletes the ref.
    pub(super) new: Option<CommitId>,
}

impl Request {
    pub(super) fn commits(&self) -> BTreeSet<CommitId> {
        self.updates
            .iter()
            .filter_map(|update| update.new.clone())
            .collect()
    }

    async fn read(input: &mut (impl AsyncRead + Unpin)) -> Result<Self> {
        let (mut request, mut has_options) = (Self::default(), false);
        for line in read_section(input).await? {
            let (line, capabilities) = line.split_once('\0').unwrap_or((&line, ""));
            for capability in capabilities.split(' ') {
                request.sideband |= capability == "side-band-64k";
                has_options |= capability == "push-options";
            }
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["shallow", id] => request.shallow.extend(commit(id)?),
                [old, new, name] => request.updates.push(RefUpdate {
                    name: name.to_owned(),
                    old: commit(old)?,
                    new: commit(new)?,
                }),
                _ => bail!("invalid push command {line:?}"),
            }
        }
        ensure!(
            request.updates.len() <= MAX_REFS,
            "a push can update at most {MAX_REFS} refs; push one branch, without tags"
        );
        if has_options {
            // Other options are meant for other servers, and often configured globally.
            request.force = read_section(input)
                .await?
                .iter()
                .any(|option| option == "force");
        }
        Ok(request)
    }
}

fn commit(id: &str) -> Result<Option<CommitId>> {
    let commit = CommitId::parse(id);
    ensure!(
        commit.is_some() || id == CommitId::NONE,
        "invalid commit id {id:?}"
    );
    Ok(commit)
}

/// Reads the packets up to a flush, and nothing beyond.
async fn read_section(input: &mut (impl AsyncRead + Unpin)) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    while lines.len() < MAX_PACKETS {
        let mut header = [0; 4];
        input
            .read_exact(&mut header)
            .await
            .context("the push ended early")?;
        let mut line = match usize::from_str_radix(&String::from_utf8_lossy(&header), 16) {
            Ok(0) => return Ok(lines),
            Ok(length @ 4..=MAX_PACKET) => vec![0; length - 4],
            _ => bail!("a Git packet is invalid or longer than {MAX_PACKET} bytes"),
        };
        input
            .read_exact(&mut line)
            .await
            .context("the push ended early")?;
        let line = String::from_utf8(line).context("the name of a ref is not UTF-8")?;
        lines.push(line.trim_end_matches('\n').to_owned());
    }
    bail!("the push has more than {MAX_PACKETS} refs and shallow commits")
}

pub(super) fn packet(text: &str) -> String {
    format!("{:04x}{text}", text.len() + 4)
}

/// Returns the ref advertisement. It lists only the `cached` commits, those that this node's Git
/// cache has with their history, because a client does not send the history of an advertised
/// commit.
fn advertisement(repository: &Repository, cached: &BTreeSet<CommitId>) -> String {
    let branches = repository.branches.iter().filter_map(|(name, branch)| {
        let tip = cached.get(&branch.tip()?.id)?;
        Some(format!("{tip} refs/heads/{name}"))
    });
    let mut lines = branches.chain(cached.iter().map(|id| format!("{id} .have")));
    let first = lines
        .next()
        .unwrap_or_else(|| format!("{} capabilities^{{}}", CommitId::NONE));
    let rest: String = lines.map(|line| packet(&format!("{line}\n"))).collect();
    packet(&format!("{first}\0{CAPABILITIES}\n")) + &rest + FLUSH
}

/// The connection to a `git push`.
pub(super) struct Client {
    pub(super) io: fleet_ssh::Stdio,
    sideband: bool,
}

impl Client {
    pub(super) fn new(io: fleet_ssh::Stdio) -> Self {
        Self {
            io,
            sideband: false,
        }
    }

    pub(super) async fn negotiate(
        &mut self,
        repository: &Repository,
        cached: &BTreeSet<CommitId>,
    ) -> Result<Request> {
        self.send(&advertisement(repository, cached)).await?;
        let request = Request::read(&mut self.io.stdin).await?;
        self.sideband = request.sideband;
        Ok(request)
    }

    /// Shows text to the user. Errors are ignored: the SSH server cancels a push whose client is
    /// gone.
    pub(super) async fn print(&mut self, text: &str) {
        for line in text.lines() {
            let line = escape(line) + "\n";
            if self.sideband {
                let _ = self.send(&packet(&format!("\x02{line}"))).await;
            } else {
                let _ = self.io.stderr.write_all(line.as_bytes()).await;
                let _ = self.io.stderr.flush().await;
            }
        }
    }

    /// Ends the push. `results` has the name of each ref and, if it was rejected, the reason.
    pub(super) async fn report(&mut self, results: &[(String, Option<&str>)]) -> io::Result<()> {
        if results.is_empty() {
            return Ok(());
        }
        let mut report = packet("unpack ok\n");
        for (name, rejected) in results {
            report += &packet(&match rejected {
                Some(reason) => format!("ng {name} {reason}\n"),
                None => format!("ok {name}\n"),
            });
        }
        report += FLUSH;
        if self.sideband {
            report = packet(&format!("\x01{report}")) + FLUSH;
        }
        self.send(&report).await
    }

    async fn send(&mut self, text: &str) -> io::Result<()> {
        self.io.stdout.write_all(text.as_bytes()).await?;
        self.io.stdout.flush().await
    }
}

/// Escapes control characters, because Git would pass escape sequences in the output of a build on
/// to the terminal.
fn escape(line: &str) -> String {
    let mut escaped = String::new();
    for c in line.chars().take(MAX_LINE) {
        if c.is_control() && c != '\t' {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn malformed_and_oversized_requests_are_refused() {
        let update = |new: &str| packet(&format!("{} {new} refs/heads/a", CommitId::NONE));
        let id = "a".repeat(40);
        for (input, expected) in [
            ("0003".to_owned(), "packet is invalid"),
            ("ffff".to_owned(), "longer than"),
            ("0010abc".to_owned(), "ended early"),
            (update("--all") + FLUSH, "invalid commit id"),
            (packet("hello") + FLUSH, "invalid push command"),
            (update(&id).repeat(MAX_REFS + 1) + FLUSH, "at most 20 refs"),
            (packet("").repeat(MAX_PACKETS), "more than 1000"),
        ] {
            let error = Request::read(&mut input.as_bytes()).await.unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
