//! Cuts a byte stream at line endings.

/// A longer line is cut into several.
pub const MAX_LINE: usize = 16 << 10;

#[derive(Default)]
pub struct Splitter {
    /// The start of a line that has not ended yet.
    partial: Vec<u8>,
}

impl Splitter {
    /// Calls `emit` once with the runs that `bytes` completes. A run is one or more whole lines
    /// without the last newline, or a piece of a longer line, and has at most [`MAX_LINE`] bytes.
    /// Only the end of a run is searched for, so there is no cost per line.
    pub fn push(&mut self, bytes: &[u8], emit: impl FnOnce(&[&[u8]])) {
        let mut joined = std::mem::take(&mut self.partial);
        let mut rest = bytes;
        if !joined.is_empty() {
            joined.extend_from_slice(bytes);
            rest = &joined;
        }
        let mut runs = Vec::new();
        loop {
            if let Some(end) = memchr::memrchr(b'\n', &rest[..rest.len().min(MAX_LINE + 1)]) {
                runs.push(&rest[..end]);
                rest = &rest[end + 1..];
            } else if rest.len() > MAX_LINE {
                // Do not split inside a UTF-8 sequence.
                let end = (MAX_LINE - 3..=MAX_LINE).rfind(|at| rest[*at] & 0xc0 != 0x80);
                let (line, after) = rest.split_at(end.unwrap_or(MAX_LINE));
                runs.push(line);
                rest = after;
            } else {
                break;
            }
        }
        emit(&runs);
        self.partial = rest.to_vec();
    }

    #[must_use]
    pub fn has_partial_line(&self) -> bool {
        !self.partial.is_empty()
    }
}
