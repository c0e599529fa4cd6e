//! Splits the output of a builder into lines and masks secrets in them.

/// The length of the shortest secret that is masked. Masking shorter ones would damage the log, and
/// the surrounding text would reveal them.
const MIN_SECRET: usize = 4;
/// An unfinished line is emitted in parts when it exceeds about this many bytes.
const MAX_LINE: usize = 16 << 10;

pub(super) struct Lines<'a> {
    /// Each line of each secret, longest first.
    secrets: Vec<&'a str>,
    pending: Vec<u8>,
}

impl<'a> Lines<'a> {
    pub(super) fn new(secrets: impl Iterator<Item = &'a str>) -> Self {
        let mut secrets: Vec<_> = secrets.flat_map(str::lines).map(str::trim).collect();
        secrets.retain(|secret| secret.len() >= MIN_SECRET);
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self {
            secrets,
            pending: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8], mut emit: impl FnMut(&str)) {
        let longest = self.secrets.first().map_or(0, |secret| secret.len());
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.pending.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                self.flush(0, &mut emit);
            } else if self.pending.len() > MAX_LINE + longest {
                // Keep the last bytes pending, because they may be the beginning of a secret.
                self.flush(longest, &mut emit);
            }
        }
    }

    pub(super) fn finish(mut self, emit: impl FnMut(&str)) {
        if !self.pending.is_empty() {
            self.flush(0, emit);
        }
    }

    /// Masks and emits the pending bytes. The last `keep` bytes stay pending, except those of a
    /// secret that begins before them.
    fn flush(&mut self, keep: usize, mut emit: impl FnMut(&str)) {
        let mut line = Vec::new();
        let mut rest = &self.pending[..];
        while rest.len() > keep {
            let masked = self
                .secrets
                .iter()
                .find_map(|secret| rest.strip_prefix(secret.as_bytes()));
            line.extend_from_slice(masked.map_or(&rest[..1], |_| b"***"));
            rest = masked.unwrap_or(&rest[1..]);
        }
        self.pending = rest.to_vec();
        emit(String::from_utf8_lossy(&line).trim_end_matches('\n'));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_across_reads_and_in_split_lines() {
        for padding in (MAX_LINE - 10..MAX_LINE + 10).map(|length| ".".repeat(length)) {
            let mut lines = Lines::new(["pass", "passwört\r\nsecond", "1"].into_iter());
            let mut log = String::new();
            for bytes in format!("{padding}passwört 1\nsecond").as_bytes().chunks(3) {
                lines.push(bytes, |line| log.push_str(line));
            }
            lines.finish(|line| log.push_str(line));
            assert_eq!(log.strip_prefix(&padding), Some("*** 1***"));
        }
    }
}
