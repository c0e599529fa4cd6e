//! The names of the files in PostgreSQL's WAL.

use super::archive::Position;

/// The WAL of a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wal {
    /// How far it is flushed.
    pub end: Position,
    pub segment_bytes: u64,
    /// Where each earlier timeline has ended, oldest first.
    pub forks: Vec<Position>,
}

impl Wal {
    /// `history` is the content of the timeline's history file. Returns `None` for values that
    /// PostgreSQL cannot have.
    #[must_use]
    pub fn new(end: Position, segment_bytes: u64, history: &str) -> Option<Self> {
        let fork = |line: &str| {
            let mut words = line.split_whitespace();
            let timeline = words.next()?.parse().ok()?;
            let (high, low) = words.next()?.split_once('/')?;
            let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
            Some(Position {
                timeline,
                offset: half(high)? << 32 | half(low)?,
            })
        };
        let is_valid =
            segment_bytes.is_power_of_two() && (1 << 20..=1 << 30).contains(&segment_bytes);
        is_valid.then(|| Self {
            end,
            segment_bytes,
            forks: history.lines().filter_map(fork).collect(),
        })
    }

    /// Returns the start of the segment that has `offset`. A segment with a fork belongs to the
    /// later timeline, whose file also has the part before the fork.
    #[must_use]
    pub fn segment(&self, offset: u64) -> Position {
        let start = |offset| offset - offset % self.segment_bytes;
        let earlier = self.forks.iter().find(|fork| offset < start(fork.offset));
        Position {
            timeline: earlier.unwrap_or(&self.end).timeline,
            offset: start(offset),
        }
    }

    /// Returns the segment with which an archive continues that has reached `next`, or `None` if
    /// this WAL does not continue it. A former primary may have been archived beyond the fork.
    #[must_use]
    pub fn resume(&self, next: Position) -> Option<Position> {
        if next.timeline == self.end.timeline {
            return (next.offset <= self.end.offset).then_some(next);
        }
        let fork = self
            .forks
            .iter()
            .find(|fork| fork.timeline == next.timeline)?;
        Some(self.segment(next.offset.min(fork.offset)))
    }

    /// Returns the segment after `segment`, unless that one is still being written.
    #[must_use]
    pub fn after(&self, segment: Position) -> Option<Position> {
        let end = segment.offset.checked_add(self.segment_bytes)?;
        (end <= self.end.offset).then(|| self.segment(end))
    }

    /// Returns the name of a segment without the timeline, so that it sorts by position.
    #[must_use]
    pub fn number(&self, offset: u64) -> String {
        format!(
            "{:08X}{:08X}",
            offset >> 32,
            (offset & 0xffff_ffff) / self.segment_bytes
        )
    }

    #[must_use]
    pub fn file(&self, segment: Position) -> String {
        format!("{:08X}{}", segment.timeline, self.number(segment.offset))
    }

    /// Returns the history files of the timelines after `timeline`.
    #[must_use]
    pub fn histories_after(&self, timeline: u32) -> Vec<String> {
        let later = self
            .forks
            .iter()
            .chain([&self.end])
            .filter(|it| it.timeline > timeline);
        later
            .map(|it| format!("{:08X}.history", it.timeline))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(wal: &Wal, timeline: u32, offset: u64) -> Option<Vec<String>> {
        let all = std::iter::successors(Some(wal.resume(Position { timeline, offset })?), |it| {
            wal.after(*it)
        });
        Some(
            all.filter(|it| wal.after(*it).is_some())
                .map(|it| wal.file(it))
                .collect(),
        )
    }

    #[test]
    fn an_archive_continues_across_forks() {
        let end = Position {
            timeline: 3,
            offset: 0x1_0100_0028,
        };
        let history =
            "1\t0/FF000A00\tno recovery target specified\n\n2\t1/0\tno recovery target specified\n";
        let wal = Wal::new(end, 16 << 20, history).unwrap();
        let all = [
            "0000000100000000000000FE",
            "0000000200000000000000FF",
            "000000030000000100000000",
        ];
        assert_eq!(files(&wal, 1, 0xFE00_0000).unwrap(), all);
        assert_eq!(
            files(&wal, 1, 0x1_0500_0000).unwrap(),
            all[1..],
            "archived beyond the fork"
        );
        assert_eq!(files(&wal, 3, 0x1_0100_0000), Some(Vec::new()));
        assert_eq!(
            files(&wal, 3, 0x1_0200_0000),
            None,
            "the server has gone back"
        );
        assert_eq!(files(&wal, 4, 0), None);
        assert_eq!(
            wal.histories_after(1),
            ["00000002.history", "00000003.history"]
        );
        assert_eq!(Wal::new(end, 0, ""), None);
    }
}
