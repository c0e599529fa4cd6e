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

    /// Returns the offset of the segment whose [number](Self::number) begins `text`.
    fn offset_of(&self, text: &str) -> Option<u64> {
        let half = |range| u64::from_str_radix(text.get(range)?, 16).ok();
        (half(0..8)? << 32).checked_add(half(8..16)? * self.segment_bytes)
    }

    /// Returns the files that a replay reads, from the base backup named `base` to the last of `ends`
    /// and of the files that are `stored`. Only the timeline of `self.end` counts.
    pub fn files_since<'a>(
        &self,
        base: &str,
        ends: impl Iterator<Item = Position>,
        stored: impl Iterator<Item = &'a str>,
    ) -> impl Iterator<Item = String> {
        let stored = stored.filter_map(|name| {
            let offset = self.offset_of(name.get(8..)?)?;
            Some(Position {
                timeline: timeline_of(name)?,
                offset: offset.checked_add(self.segment_bytes)?,
            })
        });
        let end = ends.chain(stored).map(|it| {
            // A former primary may have been archived beyond the fork.
            let fork = self.forks.iter().find(|fork| fork.timeline == it.timeline);
            fork.map_or(it.offset, |fork| {
                it.offset.min(self.segment(fork.offset).offset)
            })
        });
        let offsets = self.offset_of(base).unwrap_or(u64::MAX)..end.max().unwrap_or(0);
        let histories = self.histories_after(self.segment(offsets.start).timeline);
        let segments = offsets.step_by(self.segment_bytes as usize);
        histories
            .into_iter()
            .chain(segments.map(|it| self.file(self.segment(it))))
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

/// Returns the timeline of a segment or a history file.
#[must_use]
pub fn timeline_of(name: &str) -> Option<u32> {
    u32::from_str_radix(name.get(..8)?, 16).ok()
}

/// Reads `xlp_seg_size` from the first page of a segment. All supported machines are little-endian.
#[must_use]
pub fn segment_bytes(segment: &[u8]) -> Option<u64> {
    Some(u32::from_le_bytes(*segment.get(32..)?.first_chunk()?).into())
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

        let needed = |stored: &[&str]| {
            let ends = [Position {
                timeline: 1,
                offset: 0x1_0500_0000,
            }]
            .into_iter();
            let files = wal.files_since("00000000000000FE-1", ends, stored.iter().copied());
            Vec::from_iter(files.filter(|it| !it.ends_with("history")))
        };
        assert_eq!(needed(&["000000010000000100000004", "end"]), all[..1]);
        assert_eq!(needed(&all[2..]), all);
    }
}
