//! Detects floods of HTTP/2 frames from a client.
//!
//! h2 limits what costs memory: header lists, continuations, streams, and streams that are reset
//! before they are accepted. It does not limit what only costs CPU time: pings, settings,
//! priorities, empty DATA frames and immediately cancelled requests. Here such frames cost credit
//! or, for resets, have a rate limit. Credit is earned by requests, by bytes of bodies in either
//! direction, and slowly over time.
//!
//! Replies to the server's frames are free: WINDOW_UPDATE and PING after a response head or chunk,
//! and RST_STREAM after a response head. Chunks are counted as the upstream sent them, so a client
//! that opens its window byte by byte earns no additional free replies.
//!
//! Only frame headers are parsed. Payloads are skipped.

/// The budget of one connection.
#[derive(Debug)]
pub(crate) struct FrameBudget {
    /// The part of the current frame header that has arrived.
    header: [u8; HEADER_LEN],
    header_len: usize,
    /// The unread payload bytes of the current frame. Initially the length of the preface.
    remaining: usize,
    balance: i64,
    /// WINDOW_UPDATE and PING frames that are free.
    free_replies: u64,
    /// RST_STREAM frames that are free.
    free_resets: u64,
    /// How many more streams the client may reset before their response.
    early_resets_allowed: i64,
    /// Body bytes that do not add up to a KiB yet.
    uncredited_bytes: u64,
    credited_until_ms: u64,
    /// Frames whose header has been read since the last `take_frame_count`.
    frame_count: u32,
}

/// The client has exceeded its budget. The bytes from index `at` on must not reach h2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BudgetExceeded {
    pub(crate) at: usize,
}

const HEADER_LEN: usize = 9;

// Frame types and the END_STREAM flag (RFC 9113, 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;

/// The maximum credit. Legitimate bursts, such as cancelled page loads, cost far less.
const MAX_BALANCE: i64 = 2_000;
/// Enough for 50 pings per second.
const CREDIT_PER_SECOND: i64 = 100;
/// Earned by each HEADERS frame. A ping and a window update per request are normal.
const CREDIT_PER_REQUEST: i64 = 4;
/// Earned per KiB of body in either direction. Clients that estimate the bandwidth send a window
/// update for every frame and a ping for every few.
const CREDIT_PER_KIB: i64 = 1;

/// A client may answer each frame with a window update for the stream, one for the connection, and
/// a ping.
const REPLIES_PER_FRAME: u64 = 3;
/// Enough for a client that reads ten thousand small messages late.
const MAX_FREE_REPLIES: u64 = 10_000 * REPLIES_PER_FRAME;
const MAX_FREE_RESETS: u64 = 2 * crate::limit::MAX_STREAMS as u64;
/// The rate per second and the burst size for streams that are reset before their response, such as
/// gRPC calls whose deadline expires.
const MAX_EARLY_RESETS: i64 = 500;

impl FrameBudget {
    pub(crate) fn new(preface_len: usize, now_ms: u64) -> Self {
        Self {
            header: [0; HEADER_LEN],
            header_len: 0,
            remaining: preface_len,
            balance: MAX_BALANCE,
            free_replies: 0,
            free_resets: 0,
            early_resets_allowed: MAX_EARLY_RESETS,
            uncredited_bytes: 0,
            credited_until_ms: now_ms,
            frame_count: 0,
        }
    }

    pub(crate) fn take_frame_count(&mut self) -> u32 {
        std::mem::take(&mut self.frame_count)
    }

    /// Records how many response heads (`responses`) and body chunks (`chunks`) were sent since the
    /// last call.
    pub(crate) fn record_sent(&mut self, responses: u64, chunks: u64) {
        let replies = (responses + chunks) * REPLIES_PER_FRAME;
        self.free_replies = (self.free_replies + replies).min(MAX_FREE_REPLIES);
        self.free_resets = (self.free_resets + responses).min(MAX_FREE_RESETS);
    }

    /// Scans the next bytes from the client. `written` is the number of bytes sent to it since the
    /// last call.
    ///
    /// An error always points at a frame boundary, so that [`goaway_trigger`] can be inserted
    /// there.
    pub(crate) fn scan(
        &mut self,
        bytes: &[u8],
        written: u64,
        now_ms: u64,
    ) -> Result<(), BudgetExceeded> {
        self.credit_time(now_ms);
        self.credit_bytes(written);
        let mut at = 0;
        loop {
            let step = self.remaining.min(bytes.len() - at);
            self.remaining -= step;
            at += step;
            if self.remaining == 0
                && self.header_len == 0
                && self.balance.min(self.early_resets_allowed) < 0
            {
                return Err(BudgetExceeded { at });
            }
            if at == bytes.len() {
                return Ok(());
            }
            let step = (HEADER_LEN - self.header_len).min(bytes.len() - at);
            self.header[self.header_len..self.header_len + step]
                .copy_from_slice(&bytes[at..at + step]);
            self.header_len += step;
            at += step;
            if self.header_len == HEADER_LEN {
                self.header_len = 0;
                self.charge_frame();
            }
        }
    }

    /// Charges for the frame whose header has just been read.
    fn charge_frame(&mut self) {
        self.frame_count += 1;
        let [high, middle, low, kind, flags, ..] = self.header;
        self.remaining = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        let empty = self.remaining == 0;
        let cost = match kind {
            DATA if empty && flags & END_STREAM == 0 => 4,
            DATA => 0,
            HEADERS => -CREDIT_PER_REQUEST,
            WINDOW_UPDATE | PING if self.free_replies > 0 => {
                self.free_replies -= 1;
                0
            }
            RST_STREAM => {
                match self.free_resets.checked_sub(1) {
                    Some(remaining) => self.free_resets = remaining,
                    None => self.early_resets_allowed -= 1,
                }
                0
            }
            SETTINGS | GOAWAY => 8,
            PING => 2,
            PRIORITY | WINDOW_UPDATE | CONTINUATION => 1,
            _ => 2,
        };
        if kind == DATA {
            self.credit_bytes(self.remaining as u64);
        }
        self.credit(-cost);
    }

    fn credit_time(&mut self, now_ms: u64) {
        let earned =
            now_ms.saturating_sub(self.credited_until_ms) * CREDIT_PER_SECOND as u64 / 1000;
        if earned > 0 {
            self.credited_until_ms = now_ms;
            let earned = earned.min(MAX_BALANCE as u64) as i64;
            self.credit(earned);
            let resets = earned * MAX_EARLY_RESETS / CREDIT_PER_SECOND;
            self.early_resets_allowed = (self.early_resets_allowed + resets).min(MAX_EARLY_RESETS);
        }
    }

    fn credit_bytes(&mut self, bytes: u64) {
        let bytes = self.uncredited_bytes + bytes;
        self.uncredited_bytes = bytes % 1024;
        self.credit((bytes / 1024) as i64 * CREDIT_PER_KIB);
    }

    fn credit(&mut self, amount: i64) {
        self.balance = self.balance.saturating_add(amount).min(MAX_BALANCE);
    }
}

/// Returns frames to pass to h2 as if the client had sent them. They make it close the connection
/// with GOAWAY and ENHANCE_YOUR_CALM, because they are an endless header block on an unused stream.
/// With a 64 KiB header limit, h2 accepts 5 continuations. More are harmless, because it stops
/// reading after the error.
pub(crate) fn goaway_trigger() -> Vec<u8> {
    const UNUSED_STREAM_ID: u32 = 0x7fff_ffff;
    const CONTINUATIONS: usize = 16;
    let frame = |kind: u8| {
        let mut frame = [0, 0, 0, kind, 0, 0, 0, 0, 0];
        frame[5..].copy_from_slice(&UNUSED_STREAM_ID.to_be_bytes());
        frame
    };
    let mut frames = frame(HEADERS).to_vec();
    frames.extend(std::iter::repeat_n(frame(CONTINUATION), CONTINUATIONS).flatten());
    frames
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(kind: u8, flags: u8, length: usize) -> Vec<u8> {
        let length = u32::try_from(length).expect("a small frame").to_be_bytes();
        let mut frame = vec![length[1], length[2], length[3], kind, flags, 0, 0, 0, 1];
        frame.resize(
            HEADER_LEN + usize::from(length[2]) * 256 + usize::from(length[3]),
            0xff,
        );
        frame
    }

    /// Returns how many of `max` repetitions of `frames` are accepted while no time passes.
    fn accepted_rounds(frames: &[Vec<u8>], written: u64, max: usize) -> usize {
        let mut budget = FrameBudget::new(0, 0);
        let round = frames.concat();
        (0..max)
            .take_while(|_| budget.scan(&round, written, 0).is_ok())
            .count()
    }

    #[test]
    fn legitimate_traffic_never_exceeds_the_budget() {
        let legitimate = [
            // Requests, with the frames that clients usually send with them.
            (vec![frame(HEADERS, 5, 20), frame(WINDOW_UPDATE, 0, 4)], 60),
            (
                vec![frame(HEADERS, 5, 20), frame(PING, 0, 8), frame(PING, 1, 8)],
                0,
            ),
            // Uploads in large and small frames.
            (vec![frame(DATA, 0, 16_384)], 0),
            (vec![frame(DATA, 0, 100)], 0),
            // A download in which the client replies to each frame.
            (
                vec![
                    frame(WINDOW_UPDATE, 0, 4),
                    frame(WINDOW_UPDATE, 0, 4),
                    frame(PING, 0, 8),
                ],
                16_384,
            ),
        ];
        for (frames, written) in legitimate {
            assert_eq!(
                accepted_rounds(&frames, written, 50_000),
                50_000,
                "{frames:?}"
            );
        }
    }

    #[test]
    fn only_replies_to_server_frames_are_free() {
        let update = frame(WINDOW_UPDATE, 0, 4);
        let replies = [update.clone(), update, frame(PING, 0, 8)].concat();
        let cancelled = [frame(HEADERS, 5, 20), frame(RST_STREAM, 0, 4)].concat();
        for (round, (responses, chunks)) in [(replies, (0, 1)), (cancelled, (1, 0))] {
            let mut budget = FrameBudget::new(0, 0);
            let mut is_accepted = |bytes: &[u8]| {
                budget.record_sent(responses, chunks);
                budget.scan(bytes, 0, 0).is_ok()
            };
            assert!((0..50_000).all(|_| is_accepted(&round)));
            assert!(!(0..1_000).all(|_| is_accepted(&round.repeat(2))));
        }
    }

    #[test]
    fn calls_may_be_cancelled_before_their_response_at_a_limited_rate() {
        let cancelled = [frame(HEADERS, 5, 20), frame(RST_STREAM, 0, 4)].concat();
        let lasts_a_minute = |per_second: usize| {
            let (mut budget, tenth) = (FrameBudget::new(0, 0), cancelled.repeat(per_second / 10));
            (0..600).all(|tenths| budget.scan(&tenth, 0, tenths * 100).is_ok())
        };
        assert!(lasts_a_minute(500) && !lasts_a_minute(600));
    }

    #[test]
    fn floods_exceed_the_budget_quickly() {
        let floods = [
            ("pings", vec![frame(PING, 0, 8)], 1_001),
            ("settings", vec![frame(SETTINGS, 0, 6)], 251),
            (
                "resets",
                vec![frame(HEADERS, 5, 20), frame(RST_STREAM, 0, 4)],
                501,
            ),
            ("priorities", vec![frame(PRIORITY, 0, 5)], 2_001),
            ("empty data", vec![frame(DATA, 0, 0)], 501),
            ("windows", vec![frame(WINDOW_UPDATE, 0, 4)], 2_001),
            ("unknown", vec![frame(0xfa, 0, 0)], 1_001),
        ];
        for (name, frames, max) in floods {
            let passed = accepted_rounds(&frames, 0, 50_000);
            assert!(passed < max, "{passed} rounds of {name}");
        }
    }

    #[test]
    fn credit_accrues_over_time() {
        let mut budget = FrameBudget::new(0, 0);
        let second = frame(PING, 0, 8).repeat(45);
        for second_number in 0..1_000 {
            let result = budget.scan(&second, 0, second_number * 1_000);
            assert_eq!(result, Ok(()), "second {second_number}");
        }
        let faster = frame(PING, 0, 8).repeat(100);
        let rejected_at =
            (1_000..2_000).find(|second| budget.scan(&faster, 0, second * 1_000).is_err());
        assert!(
            rejected_at.is_some_and(|second| second < 1_050),
            "{rejected_at:?}"
        );
    }

    proptest! {
        /// The result and its position do not depend on how the bytes are split into reads.
        #[test]
        fn split_input_gives_the_same_result(
            kinds in proptest::collection::vec((0u8..11, 0usize..40), 1..300),
            cuts in proptest::collection::vec(1usize..50, 1..50),
        ) {
            let mut frames = vec![vec![b'P'; 24]];
            frames.extend(kinds.iter().map(|(kind, length)| frame(*kind, 0, *length)));
            // A low initial balance makes the budget run out within the sample.
            let low_balance = || FrameBudget { balance: 50, ..FrameBudget::new(24, 0) };
            let bytes = frames.concat();
            let whole_result = low_balance().scan(&bytes, 0, 0).err().map(|exceeded| exceeded.at);
            let (mut budget, mut started, mut cuts) = (low_balance(), 0, cuts.iter().cycle());
            let mut split_result = None;
            while started < bytes.len() && split_result.is_none() {
                let end = bytes.len().min(started + cuts.next().expect("endless"));
                let result = budget.scan(&bytes[started..end], 0, 0);
                split_result = result.err().map(|exceeded| started + exceeded.at);
                started = end;
            }
            prop_assert_eq!(whole_result, split_result);
            let starts: Vec<usize> = frames
                .iter()
                .scan(0, |at, frame| { *at += frame.len(); Some(*at) })
                .collect();
            prop_assert!(whole_result.is_none_or(|at| starts.contains(&at)));
        }
    }
}
