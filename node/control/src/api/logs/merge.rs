//! Orders the log lines of several sources (workers and builds) by time. The lines of one source
//! always keep their order. In each round, every source is read to its current end.

use std::collections::VecDeque;

use fleet_proto::internal::{LogCursor, LogPage, StoredLogLine};

/// The number of rounds after which a line is sent regardless of its time. Otherwise the lines of a
/// node whose clock is ahead would wait as long as any other node writes.
const MAX_ROUNDS_WAITED: u32 = 5;

/// The lines of one source that were fetched but not sent yet.
#[derive(Default)]
pub(super) struct Queue {
    page: VecDeque<StoredLogLine>,
    /// The value of `cursor` once all lines of `page` are sent.
    page_end: Option<LogCursor>,
    /// The number of rounds that have started since `page` was fetched.
    rounds_waited: u32,
    /// All lines before this position were sent or did not match the filter.
    pub(super) cursor: Option<LogCursor>,
    /// The source was read to its end, so nothing more is fetched in this round.
    pub(super) at_end: bool,
}

impl Queue {
    pub(super) fn start_round(&mut self) {
        self.at_end = false;
        self.rounds_waited = self.rounds_waited.saturating_add(1);
    }

    pub(super) fn needs_page(&self) -> bool {
        self.page.is_empty() && !self.at_end
    }

    pub(super) fn fill(&mut self, page: LogPage) {
        (self.page, self.page_end, self.at_end) = (page.lines.into(), page.cursor, page.at_end);
        self.rounds_waited = 0;
        if self.page.is_empty() {
            self.cursor = page.cursor;
        }
    }

    pub(super) fn pop(&mut self) -> Option<StoredLogLine> {
        let line = self.page.pop_front()?;
        self.cursor = if self.page.is_empty() {
            self.page_end
        } else {
            line.cursor
        };
        Some(line)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The queue with this index has the next line.
    Pop(usize),
    Fetch,
    EndOfRound,
}

/// Returns what the reader must do next. With `follow`, the last page of a source is held until the
/// next round, because another source may have written an earlier line after it was last read.
pub(super) fn next<'a>(queues: impl Iterator<Item = &'a Queue> + Clone, follow: bool) -> Step {
    if queues.clone().any(Queue::needs_page) {
        return Step::Fetch;
    }
    // The minimum is a line that has waited too long, if there is one, and otherwise the oldest.
    let heads = queues.enumerate().filter_map(|(index, queue)| {
        let can_wait = queue.rounds_waited < MAX_ROUNDS_WAITED;
        let is_held = follow && queue.at_end;
        Some((can_wait, queue.page.front()?.time_us, index, is_held))
    });
    match heads.min() {
        Some((_, _, index, is_held)) if !is_held => Step::Pop(index),
        _ => Step::EndOfRound,
    }
}

/// The positions of the last lines of one source, without their text.
#[derive(Default)]
pub(super) struct Tail {
    /// The time of each line and the position after it.
    lines: VecDeque<(u64, Option<LogCursor>)>,
    /// The position from which the source must be read: its end, until [`rewind`] moves it back.
    /// `None` is its beginning.
    pub(super) start: Option<LogCursor>,
}

impl Tail {
    /// Moves the lines of `queue` into the tail, and keeps the last `count + 1`. The position after
    /// the extra line is where the last `count` lines start.
    pub(super) fn add(&mut self, queue: &mut Queue, count: u32) {
        while let Some(line) = queue.pop() {
            if self.lines.len() > count as usize {
                self.lines.pop_front();
            }
            self.lines.push_back((line.time_us, line.cursor));
        }
        self.start = queue.cursor;
    }
}

/// Moves the `start` of each tail back, so that together they cover the last `count` lines.
pub(super) fn rewind(tails: &mut [Tail], count: u32) {
    for _ in 0..count {
        let remaining = tails.iter_mut().filter(|tail| !tail.lines.is_empty());
        let Some(latest) = remaining.max_by_key(|tail| tail.lines.back().map(|line| line.0)) else {
            return;
        };
        latest.lines.pop_back();
        latest.start = latest.lines.back().and_then(|line| line.1);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// Fetches up to three lines of a log that has these times.
    fn fetch(queue: &mut Queue, times: &[u64]) {
        let cursor = |line: usize| {
            Some(LogCursor {
                line: line as u32,
                ..LogCursor::default()
            })
        };
        let start = queue.cursor.map_or(0, |cursor| cursor.line as usize);
        let end = times.len().min(start + 3);
        let lines = (start..end).map(|index| StoredLogLine {
            time_us: times[index],
            cursor: cursor(index + 1),
            ..StoredLogLine::default()
        });
        queue.fill(LogPage {
            lines: lines.collect(),
            cursor: cursor(end),
            at_end: end == times.len(),
            ..LogPage::default()
        });
    }

    /// Runs one round, and returns the time and source of at most `limit` lines.
    fn round(
        queues: &mut [Queue],
        logs: &[Vec<u64>],
        follow: bool,
        limit: usize,
    ) -> Vec<(u64, usize)> {
        queues.iter_mut().for_each(Queue::start_round);
        let mut lines = Vec::new();
        while lines.len() < limit {
            match next(queues.iter(), follow) {
                Step::Pop(index) => lines.push((queues[index].pop().unwrap().time_us, index)),
                Step::Fetch => {
                    let index = queues.iter().position(Queue::needs_page).unwrap();
                    fetch(&mut queues[index], &logs[index]);
                }
                Step::EndOfRound => break,
            }
        }
        lines
    }

    fn queue_at(cursor: Option<LogCursor>) -> Queue {
        Queue {
            cursor,
            ..Queue::default()
        }
    }

    proptest! {
        #[test]
        fn a_tail_is_the_end_of_the_sorted_lines_even_if_it_is_resumed(
            mut logs in vec(vec(0..20_u64, 0..12), 0..5),
            count in 0..50_u32,
            interrupted in 0..20_usize,
        ) {
            let (mut all, mut tails) = (Vec::new(), Vec::new());
            for (index, log) in logs.iter_mut().enumerate() {
                log.sort_unstable();
                all.extend(log.iter().map(|time| (*time, index)));
                let (mut queue, mut tail) = (queue_at(None), Tail::default());
                while queue.needs_page() {
                    fetch(&mut queue, log);
                    tail.add(&mut queue, count);
                }
                tails.push(tail);
            }
            all.sort_unstable();
            rewind(&mut tails, count);
            let mut queues: Vec<_> = tails.iter().map(|tail| queue_at(tail.start)).collect();
            let mut lines = round(&mut queues, &logs, false, interrupted);
            let mut resumed: Vec<_> = queues.iter().map(|queue| queue_at(queue.cursor)).collect();
            lines.extend(round(&mut resumed, &logs, false, usize::MAX));
            prop_assert_eq!(&lines[..], &all[all.len().saturating_sub(count as usize)..]);
        }
    }

    #[test]
    fn following_waits_for_an_earlier_line_of_another_source() {
        let mut queues = [queue_at(None), queue_at(None)];
        let mut lines = round(&mut queues, &[vec![5], vec![]], true, 9);
        for _ in 0..2 {
            lines.extend(round(&mut queues, &[vec![5], vec![4]], true, 9));
        }
        assert_eq!(lines, [(4, 1), (5, 0)]);
    }

    #[test]
    fn a_clock_that_is_ahead_does_not_hide_a_node() {
        let mut queues = [queue_at(None), queue_at(None)];
        let mut lines =
            (1..10).flat_map(|now| round(&mut queues, &[vec![999], (0..now).collect()], true, 9));
        assert!(lines.any(|line| line == (999, 0)));
    }
}
