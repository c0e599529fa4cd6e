//! The sending side of a round.

use std::{
    io,
    path::Path,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use super::{
    super::{
        CopyError, Link, Progress, Target,
        index::Index,
        protocol::{Begin, Change, Receiver, Reply, Sender, Sink},
        spool::Spool,
    },
    Users,
    open_files::OpenFiles,
    tracked::{Part, Sent, Tracked},
};

/// After a part that was this quick, another would hardly shorten the pause.
const QUICK: Duration = Duration::from_millis(200);

const MAX_LIVE_PARTS: usize = 6;

/// The state of the sending side between rounds. Without it, a round reads all files on both sides.
#[derive(Default)]
pub struct MirrorSource {
    previous: Option<Round>,
}

struct Round {
    id: u64,
    seed: u64,
    volumes: Vec<Tracked>,
}

impl MirrorSource {
    /// Sends one round. Temporary files are created in the `state` directories of the sources.
    /// Without `users`, no process may use the sources, and all their files are compared.
    pub fn round(
        &mut self,
        sources: &[Target<'_>],
        users: Option<&mut dyn Users>,
        max_pause: Duration,
        link: Link<'_>,
    ) -> Result<(), CopyError> {
        let (mut input, mut output) = (Receiver::new(link.input)?, Sender::new(link.output)?);
        let roots = || sources.iter().map(|it| it.root);
        (self.previous).take_if(|it| !roots().eq(it.volumes.iter().map(|it| &it.root)));
        let begin = Begin {
            pass: rand::random(),
            previous: self.previous.as_ref().map(|it| it.id),
            seed: self
                .previous
                .as_ref()
                .map_or_else(rand::random, |it| it.seed),
            is_final: false,
        };
        output.send(&begin)?;
        output.flush()?;
        let (volumes, is_continued) = match (input.receive()?, self.previous.take()) {
            (Reply::Unchanged, Some(previous)) => (previous.volumes, true),
            (reply, _) => {
                let (mut reply, mut volumes) = (Some(reply), Vec::new());
                for source in sources {
                    let reply = reply.take().map_or_else(|| input.receive(), Ok)?;
                    let index = Index::receive(reply, &mut input, source.state, link.progress)?;
                    volumes.push(Tracked::new(*source, index)?);
                }
                (volumes, false)
            }
        };
        let mut round = Round {
            // The destination stays as it is, so it does not matter whether the commit arrives.
            id: begin.previous.unwrap_or(begin.pass),
            seed: begin.seed,
            volumes,
        };
        round.volumes.iter_mut().try_for_each(Tracked::compact)?;
        let scratch = sources.first().ok_or(CopyError::Interrupted)?.state;
        let sent = match users {
            Some(users) => round.parts(users, max_pause, scratch, link.progress, &mut output),
            None => {
                round.volumes.iter_mut().for_each(Tracked::distrust_events);
                let sent = round.part(&[], true, link.progress, &mut output);
                sent.and_then(|sent| check_unchanged(sent).map(|()| sent.has_changed))
            }
        };
        let committed = sent.and_then(|has_changed| {
            let id = if has_changed { begin.pass } else { round.id };
            output.send(&Change::Commit(id))?;
            output.flush().map(|()| round.id = id)
        });
        if committed.is_ok() {
            round.volumes.iter_mut().for_each(Tracked::commit);
            self.previous = Some(round);
        } else if is_continued && round.volumes.iter_mut().all(|it| it.roll_back().is_ok()) {
            self.previous = Some(round);
        }
        Ok(committed?)
    }
}

impl Round {
    /// Sends parts until one ends with the users frozen. Returns whether anything has changed.
    fn parts(
        &mut self,
        users: &mut dyn Users,
        max_pause: Duration,
        scratch: &Path,
        progress: &Progress,
        output: &mut dyn Sink,
    ) -> io::Result<bool> {
        let (start, mut pause) = (Instant::now(), Duration::ZERO);
        let first = self.part(&users.pids()?, false, progress, output)?;
        if !first.has_changed {
            return Ok(false);
        }
        let (mut before, mut took) = (Duration::MAX, start.elapsed());
        let mut problem = CopyError::TooBusy(max_pause).into();
        for count in 1.. {
            let is_last = count >= MAX_LIVE_PARTS;
            if took <= QUICK || took <= max_pause && (is_last || took > before / 4 * 3) {
                let mut spool = Spool::new(scratch)?;
                let kept_still = self.frozen_part(users, max_pause, &mut pause, &mut spool)?;
                progress.paused_ms.store(pause.as_millis() as u64, Relaxed);
                for change in spool.read()? {
                    output.send(&change?)?;
                    progress.step()?;
                }
                match kept_still {
                    Ok(()) => break,
                    Err(error) => problem = error,
                }
            }
            if is_last || pause > max_pause {
                return Err(problem);
            }
            let start = Instant::now();
            self.part(&users.pids()?, false, progress, output)?;
            (before, took) = (took, start.elapsed());
        }
        Ok(true)
    }

    fn part(
        &mut self,
        pids: &[u32],
        is_frozen: bool,
        progress: &Progress,
        output: &mut dyn Sink,
    ) -> io::Result<Sent> {
        let part = Part {
            seed: self.seed,
            is_frozen,
            open_files: &OpenFiles::of(pids),
            progress,
        };
        let mut all = Sent::default();
        for (number, volume) in (0..).zip(&mut self.volumes) {
            let sent = volume.send(number, part, output)?;
            all.has_changed |= sent.has_changed;
            all.has_missed_a_file |= sent.has_missed_a_file;
        }
        Ok(all)
    }

    /// The inner error is that the users did not stay frozen, as when one has to stop. The part then
    /// counts as a live one.
    fn frozen_part(
        &mut self,
        users: &mut dyn Users,
        max_pause: Duration,
        pause: &mut Duration,
        spool: &mut Spool<Change>,
    ) -> io::Result<io::Result<()>> {
        let start = match users.freeze() {
            Ok(start) => start,
            Err(error) => return Ok(Err(error)),
        };
        let progress = Progress {
            limit: Some((start, max_pause)),
            ..Progress::default()
        };
        let sent = users
            .pids()
            .and_then(|pids| self.part(&pids, true, &progress, spool));
        let thawed = users.thaw();
        *pause += start.elapsed();
        let sent = sent?;
        if thawed.is_ok() {
            check_unchanged(sent)?;
        }
        Ok(thawed)
    }
}

/// Checks a part during which no user ran.
fn check_unchanged(sent: Sent) -> io::Result<()> {
    if sent.has_missed_a_file {
        return Err(CopyError::SourceChanged.into());
    }
    Ok(())
}
