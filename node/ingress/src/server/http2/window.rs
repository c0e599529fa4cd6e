//! The receive windows of a connection, which grow while its client uploads fast.
//!
//! A client can make the ingress buffer as many bytes as the connection window allows. So any
//! growth beyond the initial window is taken from a quota that all connections share. HTTP/2 cannot
//! withdraw a granted window, so the bytes return to the quota only when the connection ends.

use std::time::{Duration, Instant};

use crate::limit::quota::Share;
use crate::limit::{CONNECTION_WINDOW, MAX_STREAM_WINDOW, STREAM_WINDOW};

/// The windows grow when the client uploads twice the stream window within this time. A client that
/// is limited only by the window manages that at round-trip times of up to half a second.
const PERIOD: Duration = Duration::from_secs(1);
const GROWTH: u32 = 4;
/// The connection window is at least this many stream windows, so fewer stalled streams cannot
/// block the other uploads of the connection.
const STREAMS_PER_WINDOW: u32 = 4;

#[derive(Debug)]
pub(super) struct Window {
    stream_window: u32,
    /// This connection's part of the quota.
    share: Share,
    /// When the current period began, and the bytes uploaded until then.
    period: (Instant, u64),
    /// Bytes uploaded until the previous call of `is_unused`.
    uploaded_at_last_check: u64,
}

impl Window {
    pub(super) fn new(share: Share, now: Instant) -> Self {
        Self {
            stream_window: STREAM_WINDOW,
            share,
            period: (now, 0),
            uploaded_at_last_check: 0,
        }
    }

    /// Returns the next size of the stream windows, if they should and can grow. `uploaded` is the
    /// total number of bytes that the client has uploaded on this connection.
    pub(super) fn next_size(&mut self, uploaded: u64, now: Instant) -> Option<u32> {
        let (period_start, uploaded_before) = self.period;
        let fast = uploaded - uploaded_before >= 2 * u64::from(self.stream_window);
        if now.duration_since(period_start) > PERIOD {
            self.period = (now, uploaded);
        }
        let next = self.stream_window * GROWTH;
        let extra = u64::from(connection_window(next) - CONNECTION_WINDOW);
        (fast && next <= MAX_STREAM_WINDOW && self.share.grow_to(extra)).then_some(next)
    }

    /// Records that the next size was announced, and returns the matching connection window.
    pub(super) fn grow(&mut self) -> u32 {
        self.stream_window *= GROWTH;
        connection_window(self.stream_window)
    }

    /// Returns whether the connection holds part of the quota but has uploaded almost nothing since
    /// the previous call.
    pub(super) fn is_unused(&mut self, uploaded: u64) -> bool {
        let recently_uploaded =
            uploaded - std::mem::replace(&mut self.uploaded_at_last_check, uploaded);
        !self.share.is_empty() && recently_uploaded < u64::from(STREAM_WINDOW)
    }
}

fn connection_window(stream_window: u32) -> u32 {
    CONNECTION_WINDOW.max(stream_window * STREAMS_PER_WINDOW)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit::quota::Quota;

    /// Returns the window after a minute of uploading at this rate.
    fn window_after_upload(bytes_per_second: u64, quota: &Quota) -> Window {
        let start = Instant::now();
        let mut window = Window::new(quota.share(), start);
        for tenths in 0..600 {
            let now = start + Duration::from_millis(100 * tenths);
            if window
                .next_size(bytes_per_second * tenths / 10, now)
                .is_some()
            {
                window.grow();
            }
        }
        window
    }

    #[test]
    fn only_fast_uploads_get_large_windows_and_only_within_the_quota() {
        let quota = Quota::new(20 << 20);
        assert_eq!(
            window_after_upload(50_000, &quota).stream_window,
            STREAM_WINDOW
        );
        let fast = [(); 3].map(|()| window_after_upload(50_000_000, &quota));
        assert_eq!(fast.map(|w| w.stream_window), [4 << 20, 1 << 20, 256 << 10]);
        assert_eq!(
            window_after_upload(50_000_000, &quota).stream_window,
            MAX_STREAM_WINDOW
        );
    }

    #[test]
    fn a_large_window_is_unused_once_its_uploads_have_ended() {
        let quota = Quota::new(20 << 20);
        let (mut slow, mut fast) = (
            window_after_upload(50_000, &quota),
            window_after_upload(50_000_000, &quota),
        );
        assert!(!slow.is_unused(0));
        assert!(!fast.is_unused(1 << 30));
        assert!(fast.is_unused(1 << 30));
    }
}
