//! The part of the WebSocket protocol (RFC 6455) that is needed to close a connection cleanly:
//! finding frame boundaries and writing a close frame.
//!
//! A control frame is allowed between any two frames, even within a fragmented message (5.4), and
//! is never compressed. So it is enough to wait for the end of the current frame.

/// The close code for an endpoint that shuts down without an error (7.4.1).
const GOING_AWAY: [u8; 2] = 1001_u16.to_be_bytes();
/// The first byte of a close frame: FIN and opcode 8.
const CLOSE: u8 = 0x88;
const OPCODE: u8 = 0x0f;
const MASKED: u8 = 0x80;
const LENGTH: u8 = 0x7f;
/// Two fixed bytes, eight for the length, and four for the mask.
const MAX_HEAD_BYTES: usize = 14;

/// Tracks the frame boundaries of one direction.
#[derive(Debug, Default)]
pub(crate) struct FrameTracker {
    head: [u8; MAX_HEAD_BYTES],
    /// The bytes of the current frame header that have been seen.
    head_len: usize,
    payload_remaining: u64,
    closed: bool,
}

impl FrameTracker {
    /// Returns whether the next byte starts a frame.
    pub(crate) fn at_boundary(&self) -> bool {
        self.head_len == 0 && self.payload_remaining == 0
    }

    /// Returns whether a close frame has been seen. No frame may follow it.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    pub(crate) fn track(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            bytes = &bytes[self.step(bytes)..];
        }
    }

    /// Tracks `bytes` up to the end of the current frame, and returns how many belong to it.
    pub(crate) fn finish(&mut self, bytes: &[u8]) -> usize {
        let mut consumed = 0;
        while !self.at_boundary() && consumed < bytes.len() {
            consumed += self.step(&bytes[consumed..]);
        }
        consumed
    }

    /// Consumes one header byte or the available payload, and returns the number of bytes.
    fn step(&mut self, bytes: &[u8]) -> usize {
        if self.payload_remaining > 0 {
            return super::consume(&mut self.payload_remaining, bytes);
        }
        self.head[self.head_len] = bytes[0];
        self.head_len += 1;
        if let Some(length) = self.payload_length() {
            self.closed |= self.head[0] & OPCODE == CLOSE & OPCODE;
            self.head_len = 0;
            self.payload_remaining = length;
        }
        1
    }

    /// Returns the payload length once the header is complete (5.2).
    fn payload_length(&self) -> Option<u64> {
        let (_, rest) = self.head[..self.head_len].split_first()?;
        let (second, rest) = rest.split_first()?;
        let mask = if second & MASKED == 0 { 0 } else { 4 };
        let extended = match second & LENGTH {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        if rest.len() < extended + mask {
            return None;
        }
        let extended_length = rest[..extended]
            .iter()
            .fold(0, |length, byte| length << 8 | u64::from(*byte));
        Some(if extended == 0 {
            u64::from(second & LENGTH)
        } else {
            extended_length
        })
    }
}

pub(crate) fn close_frame_for_client() -> Vec<u8> {
    let mut frame = vec![CLOSE, 2];
    frame.extend(GOING_AWAY);
    frame
}

/// Frames to a server must be masked.
pub(crate) fn close_frame_for_server(mask: [u8; 4]) -> Vec<u8> {
    let mut frame = vec![CLOSE, MASKED | 2];
    frame.extend(mask);
    frame.extend(GOING_AWAY.iter().zip(mask).map(|(byte, mask)| byte ^ mask));
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns frames with each length encoding, masked and unmasked.
    fn frames() -> Vec<Vec<u8>> {
        let frame = |head: &[u8], payload: usize| [head, &vec![7; payload]].concat();
        vec![
            frame(&[0x81, 5], 5),
            frame(&[0x89, 0], 0),
            frame(&[0x82, 126, 0, 126], 126),
            frame(&[0x02, 127, 0, 0, 0, 0, 0, 1, 0, 0], 65_536),
            frame(&[0x80, MASKED | 3, 1, 2, 3, 4], 3),
            frame(&[0x82, MASKED | 126, 1, 0, 1, 2, 3, 4], 256),
            frame(&[0x82, MASKED | 127, 0, 0, 0, 0, 0, 0, 0, 1, 1, 2, 3, 4], 1),
        ]
    }

    #[test]
    fn frame_boundaries_are_found_for_any_read_size() {
        for size in [1, 2, 3, 7, 64, 100_000] {
            let mut tracker = FrameTracker::default();
            for frame in frames() {
                let mut consumed = 0;
                for piece in frame.chunks(size) {
                    assert_eq!(
                        tracker.at_boundary(),
                        consumed == 0,
                        "after {consumed} bytes"
                    );
                    tracker.track(piece);
                    consumed += piece.len();
                }
                assert!(tracker.at_boundary() && !tracker.is_closed(), "{frame:?}");
            }
        }
    }

    #[test]
    fn finish_stops_at_the_end_of_the_current_frame() {
        let all = frames().concat();
        let mut frame_starts = vec![0];
        frame_starts.extend(frames().iter().scan(0, |at, frame| {
            *at += frame.len();
            Some(*at)
        }));
        // The payloads are long, so try only every eleventh position and the first 300.
        for at in (0..all.len()).step_by(11).chain(0..300) {
            let mut tracker = FrameTracker::default();
            tracker.track(&all[..at]);
            let end = frame_starts
                .iter()
                .find(|begin| **begin >= at)
                .expect("an end");
            assert_eq!(at + tracker.finish(&all[at..]), *end, "from {at}");
            assert!(tracker.at_boundary());
        }
    }

    #[test]
    fn close_frames_are_well_formed_and_detected() {
        let mask = [0xa5, 0x5a, 0xff, 0x01];
        let masked = close_frame_for_server(mask);
        let code: Vec<u8> = masked[6..].iter().zip(mask).map(|(b, m)| b ^ m).collect();
        assert_eq!(code, [3, 0xe9]);
        assert_eq!(close_frame_for_client(), [0x88, 2, 3, 0xe9]);
        for close_frame in [close_frame_for_client(), masked] {
            let mut tracker = FrameTracker::default();
            tracker.track(&close_frame);
            assert!(tracker.at_boundary() && tracker.is_closed());
        }
    }
}
