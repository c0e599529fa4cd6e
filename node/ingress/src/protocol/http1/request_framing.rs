//! Reads HTTP/1.1 requests as they come in and objects to everything that two parsers could read
//! differently.
//!
//! The engine behind us accepts more than we want: bare LF, two equal lengths, a length beside
//! chunked. Each is harmless as long as nobody else parses the same bytes, and the beginning of
//! request smuggling when somebody does. So the bytes pass this scanner first. It does not decode
//! anything; it only follows lines and lengths, and since it refuses every ambiguous framing, its
//! idea of where a request ends is the only one there is.
//!
//! Pure: bytes in, verdict out. Body bytes are skipped without being looked at.

use std::mem;

use crate::protocol::HEALTH_PATH;

/// Where a request stops being one; the byte there must not reach the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FramingError {
    /// Index into the bytes scanned last.
    pub(crate) at: usize,
    pub(crate) violation: Violation,
}

/// What was wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("a line ends without CR")]
    BareLf,
    #[error("the request line is not method, target, version")]
    RequestLine,
    #[error("a header line without a proper name")]
    Name,
    #[error("a header value with a control character")]
    Value,
    #[error("a header folded over lines")]
    Folded,
    #[error("host is missing, doubled or empty")]
    Host,
    #[error("content-length is doubled or not a number")]
    Length,
    #[error("transfer-encoding is not exactly chunked, or is beside a length")]
    Encoding,
    #[error("a chunk has no proper size or end")]
    Chunk,
    #[error("a trailer that may not be one")]
    Trailer,
    #[error("the head is too long")]
    TooLong,
}

/// Head or trailers beyond this are not followed. Twice what the engine accepts, so that it has
/// answered 431 before.
const MAX_SCANNED_HEAD_BYTES: usize = 128 << 10;
/// Chunk extensions have no use; this bounds what has to be kept of a line that came in pieces.
const MAX_CHUNK_LINE_BYTES: usize = 1 << 10;
/// Empty lines before a request line that are forgiven (RFC 9112, 2.2 asks for one).
const MAX_EMPTY_LINES: usize = 4;

/// The scanner of one connection.
#[derive(Debug, Default)]
pub(crate) struct FramingValidator {
    state: State,
    head: Head,
    /// The beginning of a line whose end has not come.
    line: Vec<u8>,
    /// Bytes of the present head or trailers so far.
    length: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Before a request line.
    #[default]
    Idle,
    Headers,
    /// Body bytes left.
    Fixed(u64),
    ChunkSize,
    ChunkData(u64),
    ChunkEnd,
    Trailers,
    /// Not HTTP/1.1 any more, or perhaps not: after a request that asks for an upgrade nothing is
    /// read as HTTP again. The proxy closes the connection unless the upgrade is granted.
    Opaque,
}

/// Where the head ends that these bytes begin with, and how long the body behind it is. None when the head
/// is not whole, is not proper HTTP/1.1, or is followed by anything else than so many bytes.
pub(crate) fn complete_head(bytes: &[u8]) -> Option<(usize, u64)> {
    let (mut validator, mut at) = (FramingValidator::default(), 0);
    while at < bytes.len() {
        at += validator.line(&bytes[at..]).ok()?;
        match validator.state {
            State::Headers => {}
            State::Idle if validator.head.empty_lines == 0 => return Some((at, 0)),
            State::Fixed(length) => return Some((at, length)),
            _ => return None,
        }
    }
    None
}

/// What the present head said.
#[derive(Clone, Copy, Debug, Default)]
struct Head {
    http_10: bool,
    connect: bool,
    /// The target is the health check, which load balancers send without a host.
    health_check: bool,
    host: bool,
    upgrade: bool,
    length: Option<u64>,
    chunked: bool,
    empty_lines: usize,
}

impl FramingValidator {
    /// Takes the next bytes of the connection.
    pub(crate) fn scan(&mut self, bytes: &[u8]) -> Result<(), FramingError> {
        let mut at = 0;
        while at < bytes.len() {
            let rest = &bytes[at..];
            at += match &mut self.state {
                State::Opaque => rest.len(),
                State::Fixed(remaining) => {
                    let step = skip(remaining, rest);
                    if *remaining == 0 {
                        self.state = State::Idle;
                    }
                    step
                }
                State::ChunkData(remaining) => {
                    let step = skip(remaining, rest);
                    if *remaining == 0 {
                        self.state = State::ChunkEnd;
                    }
                    step
                }
                _ => self
                    .line(rest)
                    .map_err(|violation| FramingError { at, violation })?,
            };
        }
        Ok(())
    }

    /// Whether a request's head has begun and not ended.
    pub(crate) fn in_head(&self) -> bool {
        self.state == State::Headers || (self.state == State::Idle && !self.line.is_empty())
    }

    /// Whether a request has begun, and not all of it was read.
    pub(crate) fn in_message(&self) -> bool {
        self.in_head() || !matches!(self.state, State::Idle | State::Opaque)
    }

    /// Whether nothing is read as HTTP any more.
    pub(crate) fn is_opaque(&self) -> bool {
        self.state == State::Opaque
    }

    /// Bytes of the present head so far; `None` while something else is read.
    pub(crate) fn head_bytes(&self) -> Option<usize> {
        let head = matches!(self.state, State::Idle | State::Headers);
        head.then_some(self.length + self.line.len())
    }

    /// Takes what there is of a line; returns how many bytes that was.
    fn line(&mut self, bytes: &[u8]) -> Result<usize, Violation> {
        let Some(end) = memchr::memchr(b'\n', bytes) else {
            self.line.extend_from_slice(bytes);
            self.check_length(0)?;
            return Ok(bytes.len());
        };
        let step = end + 1;
        if self.line.is_empty() {
            self.check_length(step)?;
            self.complete_line(&bytes[..step])?;
        } else {
            let mut line = mem::take(&mut self.line);
            line.extend_from_slice(&bytes[..step]);
            self.check_length(line.len())?;
            let result = self.complete_line(&line);
            line.clear();
            self.line = line;
            result?;
        }
        Ok(step)
    }

    fn check_length(&mut self, complete: usize) -> Result<(), Violation> {
        self.length += complete;
        let limit = match self.state {
            State::ChunkSize | State::ChunkEnd => MAX_CHUNK_LINE_BYTES,
            _ => MAX_SCANNED_HEAD_BYTES,
        };
        if self.length + self.line.len() > limit {
            return Err(Violation::TooLong);
        }
        Ok(())
    }

    fn complete_line(&mut self, line: &[u8]) -> Result<(), Violation> {
        let Some(line) = line.strip_suffix(b"\r\n") else {
            return Err(Violation::BareLf);
        };
        // No kind of line has room for a CR or a NUL.
        self.state = match self.state {
            State::Idle if line.is_empty() => self.empty_line()?,
            State::Idle => self.request_line(line)?,
            State::Headers if line.is_empty() => self.end_of_head()?,
            State::Headers => self.header(line)?,
            State::ChunkSize => self.chunk_size(line)?,
            State::ChunkEnd if line.is_empty() => State::ChunkSize,
            State::ChunkEnd => return Err(Violation::Chunk),
            State::Trailers if line.is_empty() => self.end_of_message(),
            State::Trailers => trailer(line)?,
            state @ (State::Fixed(_) | State::ChunkData(_) | State::Opaque) => state,
        };
        if matches!(self.state, State::ChunkSize | State::ChunkData(_)) {
            self.length = 0;
        }
        Ok(())
    }

    fn empty_line(&mut self) -> Result<State, Violation> {
        self.head.empty_lines += 1;
        if self.head.empty_lines > MAX_EMPTY_LINES {
            return Err(Violation::RequestLine);
        }
        Ok(State::Idle)
    }

    fn request_line(&mut self, line: &[u8]) -> Result<State, Violation> {
        let mut parts = line.split(|b| *b == b' ');
        let (Some(method), Some(target), Some(version), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(Violation::RequestLine);
        };
        let http_10 = version == b"HTTP/1.0";
        // A fragment is no part of a target; the engine would drop it, and what stands behind us
        // might not.
        let target_byte = |b: &u8| *b > b' ' && *b != b'#';
        let valid = is_token(method) && !target.is_empty() && target.iter().all(target_byte);
        if !valid || !(http_10 || version == b"HTTP/1.1") {
            return Err(Violation::RequestLine);
        }
        self.head = Head {
            http_10,
            connect: method == b"CONNECT",
            health_check: target == HEALTH_PATH.as_bytes(),
            ..Head::default()
        };
        Ok(State::Headers)
    }

    fn header(&mut self, line: &[u8]) -> Result<State, Violation> {
        let (name, value) = name_and_value(line)?;
        let head = &mut self.head;
        if name.eq_ignore_ascii_case(b"content-length") {
            if head.chunked {
                return Err(Violation::Encoding);
            }
            // With a leading zero some read an octal number.
            let digits = match value {
                [b'0', _, ..] | [] => false,
                value => value.iter().all(u8::is_ascii_digit),
            };
            let number = std::str::from_utf8(value)
                .ok()
                .and_then(|text| text.parse().ok());
            match (head.length, number) {
                (None, Some(number)) if digits => head.length = Some(number),
                _ => return Err(Violation::Length),
            }
        } else if name.eq_ignore_ascii_case(b"transfer-encoding") {
            let only_framing = !head.http_10 && !head.chunked && head.length.is_none();
            if !only_framing || !value.eq_ignore_ascii_case(b"chunked") {
                return Err(Violation::Encoding);
            }
            head.chunked = true;
        } else if name.eq_ignore_ascii_case(b"host") {
            if head.host || (value.is_empty() && !head.health_check) {
                return Err(Violation::Host);
            }
            head.host = true;
        } else if name.eq_ignore_ascii_case(b"upgrade") {
            head.upgrade = true;
        }
        Ok(State::Headers)
    }

    fn end_of_head(&mut self) -> Result<State, Violation> {
        let head = self.head;
        if !head.host && !head.http_10 && !head.health_check {
            return Err(Violation::Host);
        }
        self.length = 0;
        Ok(match head.length {
            _ if head.chunked => State::ChunkSize,
            Some(length) if length > 0 => State::Fixed(length),
            _ if head.upgrade || head.connect => State::Opaque,
            _ => self.end_of_message(),
        })
    }

    fn chunk_size(&mut self, line: &[u8]) -> Result<State, Violation> {
        let digits = line.iter().take_while(|b| b.is_ascii_hexdigit()).count();
        let (size, extensions) = line.split_at(digits);
        if !are_extensions(extensions) {
            return Err(Violation::Chunk);
        }
        let size = std::str::from_utf8(size).unwrap_or_default();
        match u64::from_str_radix(size, 16) {
            Ok(0) => Ok(State::Trailers),
            Ok(size) => Ok(State::ChunkData(size)),
            Err(_) => Err(Violation::Chunk),
        }
    }

    fn end_of_message(&mut self) -> State {
        self.length = 0;
        self.head = Head::default();
        State::Idle
    }
}

/// Trailers that would change what the head said of framing, routing or rights (RFC 9110, 6.5.1).
fn trailer(line: &[u8]) -> Result<State, Violation> {
    const FORBIDDEN: [&[u8]; 8] = [
        b"content-length",
        b"transfer-encoding",
        b"host",
        b"authorization",
        b"cookie",
        b"connection",
        b"upgrade",
        b"expect",
    ];
    let (name, _) = name_and_value(line)?;
    let forwarded = name.len() >= 12 && name[..12].eq_ignore_ascii_case(b"x-forwarded-");
    if forwarded
        || FORBIDDEN
            .iter()
            .any(|forbidden| name.eq_ignore_ascii_case(forbidden))
    {
        return Err(Violation::Trailer);
    }
    Ok(State::Trailers)
}

fn name_and_value(line: &[u8]) -> Result<(&[u8], &[u8]), Violation> {
    if matches!(line.first(), Some(b' ' | b'\t')) {
        return Err(Violation::Folded);
    }
    let (name @ [_, ..], [b':', value @ ..]) = token(line) else {
        return Err(Violation::Name);
    };
    // Without a way out before the end, so that many bytes are looked at together.
    let control = |byte: &u8| (*byte < b' ' && *byte != b'\t') || *byte == 0x7f;
    if value
        .iter()
        .fold(false, |found, byte| found | control(byte))
    {
        return Err(Violation::Value);
    }
    Ok((name, trim(value)))
}

/// Whether what follows a chunk's size is extensions (RFC 9112, 7.1.1), or nothing. A lone
/// semicolon or a space before the line's end is neither, and parsers differ about it.
fn are_extensions(mut rest: &[u8]) -> bool {
    while !rest.is_empty() {
        let Some(after) = trim_start(rest).strip_prefix(b";") else {
            return false;
        };
        let (name, after) = token(trim_start(after));
        if name.is_empty() {
            return false;
        }
        rest = after;
        if let Some(value) = trim_start(after).strip_prefix(b"=") {
            let value = trim_start(value);
            let after = match value.strip_prefix(b"\"") {
                Some(quoted) => after_quoted(quoted),
                None => Some(token(value))
                    .filter(|(t, _)| !t.is_empty())
                    .map(|(_, rest)| rest),
            };
            let Some(after) = after else { return false };
            rest = after;
        }
    }
    true
}

/// What follows a quoted string (RFC 9110, 5.6.4) whose opening quote was read.
fn after_quoted(mut rest: &[u8]) -> Option<&[u8]> {
    let printable = |b: u8| b == b'\t' || (b >= b' ' && b != 0x7f);
    loop {
        rest = match rest {
            [b'"', after @ ..] => return Some(after),
            [b'\\', escaped, after @ ..] if printable(*escaped) => after,
            [b, after @ ..] if printable(*b) && *b != b'\\' => after,
            _ => return None,
        };
    }
}

/// The token that the bytes begin with, and what follows it.
fn token(bytes: &[u8]) -> (&[u8], &[u8]) {
    let end = bytes.iter().position(|b| !is_token(&[*b]));
    bytes.split_at(end.unwrap_or(bytes.len()))
}

/// Which bytes tokens are made of (RFC 9110, 5.6.2).
const TOKEN: [bool; 256] = {
    let (mut table, others) = ([false; 256], b"!#$%&'*+-.^_`|~");
    let mut byte = 0;
    while byte < 128 {
        table[byte] = (byte as u8).is_ascii_alphanumeric();
        byte += 1;
    }
    let mut at = 0;
    while at < others.len() {
        table[others[at] as usize] = true;
        at += 1;
    }
    table
};

fn is_token(bytes: &[u8]) -> bool {
    !bytes.is_empty() && bytes.iter().all(|byte| TOKEN[usize::from(*byte)])
}

/// Without spaces and tabs around it.
fn trim(bytes: &[u8]) -> &[u8] {
    let mut bytes = trim_start(bytes);
    while let [rest @ .., b' ' | b'\t'] = bytes {
        bytes = rest;
    }
    bytes
}

fn trim_start(mut bytes: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] = bytes {
        bytes = rest;
    }
    bytes
}

fn skip(remaining: &mut u64, bytes: &[u8]) -> usize {
    let step = usize::try_from(*remaining)
        .unwrap_or(usize::MAX)
        .min(bytes.len());
    *remaining -= step as u64;
    step
}

#[cfg(test)]
mod tests;
