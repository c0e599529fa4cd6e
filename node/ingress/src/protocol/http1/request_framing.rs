//! Rejects HTTP/1.1 requests that two parsers could interpret differently.
//!
//! hyper accepts bare LF, repeated equal lengths, and a length together with chunked encoding. Each
//! of these enables request smuggling if another parser reads the same bytes. So all input passes
//! this validator first. It tracks only lines and lengths, and skips body bytes without decoding
//! them.

use std::mem;

use crate::protocol::headers::decimal;
use crate::protocol::{HEALTH_PATH, consume};

/// The first invalid line in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FramingError {
    /// The index at which that line starts in the bytes of the last `scan` call, or 0 if it started
    /// in an earlier call. The bytes from there on must not reach hyper.
    pub(crate) at: usize,
    pub(crate) violation: Violation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("a line ends without CR")]
    BareLf,
    #[error("invalid request line")]
    RequestLine,
    #[error("invalid header name")]
    Name,
    #[error("control character in a header value")]
    Value,
    #[error("folded header line")]
    Folded,
    #[error("Host is missing, repeated or empty")]
    Host,
    #[error("Content-Length is repeated or invalid")]
    Length,
    #[error("Transfer-Encoding is not exactly chunked, or is combined with Content-Length")]
    Encoding,
    #[error("invalid chunk size or chunk end")]
    Chunk,
    #[error("forbidden trailer")]
    Trailer,
    /// Also for trailers or a chunk size line that are too long.
    #[error("the head is too long")]
    TooLong,
}

/// The limit for a head or trailers. It is twice hyper's limit, so that hyper responds with 431
/// first.
const MAX_SCANNED_HEAD_BYTES: usize = 128 << 10;
/// Bounds the buffer for a chunk size line, whose extensions are not used.
const MAX_CHUNK_LINE_BYTES: usize = 1 << 10;
/// The limit for empty lines before a request line. RFC 9112, 2.2 asks servers to tolerate one.
const MAX_EMPTY_LINES: usize = 4;

/// The validator of one connection.
#[derive(Debug, Default)]
pub(crate) struct FramingValidator {
    state: State,
    head: Head,
    /// The start of an incomplete line.
    line: Vec<u8>,
    /// The bytes of the current head or trailers so far.
    length: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Before a request line.
    #[default]
    Idle,
    Headers,
    /// The remaining body bytes.
    Fixed(u64),
    ChunkSize,
    ChunkData(u64),
    ChunkEnd,
    Trailers,
    /// After an upgrade or CONNECT request without a body, the input is no longer validated. The
    /// proxy closes the connection unless the upgrade succeeds.
    Opaque,
}

/// Returns the length of the head at the start of `bytes`, and the length of its body, which is 0
/// if it has none. Returns `None` if the head is incomplete, invalid or preceded by an empty line,
/// if the body is chunked, or for an upgrade or CONNECT request without a body.
pub(crate) fn complete_head(bytes: &[u8]) -> Option<(usize, u64)> {
    let (mut validator, mut at) = (FramingValidator::default(), 0);
    while at < bytes.len() {
        at += validator.consume_line(&bytes[at..]).ok()?;
        match validator.state {
            State::Headers => {}
            State::Idle if validator.head.empty_lines == 0 => return Some((at, 0)),
            State::Fixed(length) => return Some((at, length)),
            _ => return None,
        }
    }
    None
}

/// The relevant facts of the current head.
#[derive(Clone, Copy, Debug, Default)]
struct Head {
    http_10: bool,
    is_connect: bool,
    /// The target is the health check, which load balancers send without a host.
    health_check: bool,
    has_host: bool,
    has_upgrade: bool,
    length: Option<u64>,
    chunked: bool,
    empty_lines: usize,
}

impl FramingValidator {
    /// Validates the next bytes of the connection.
    pub(crate) fn scan(&mut self, bytes: &[u8]) -> Result<(), FramingError> {
        let mut at = 0;
        while at < bytes.len() {
            let rest = &bytes[at..];
            at += match &mut self.state {
                State::Opaque => rest.len(),
                State::Fixed(remaining) => {
                    let step = consume(remaining, rest);
                    if *remaining == 0 {
                        self.state = State::Idle;
                    }
                    step
                }
                State::ChunkData(remaining) => {
                    let step = consume(remaining, rest);
                    if *remaining == 0 {
                        self.state = State::ChunkEnd;
                    }
                    step
                }
                _ => self
                    .consume_line(rest)
                    .map_err(|violation| FramingError { at, violation })?,
            };
        }
        Ok(())
    }

    /// Returns whether a request head is partly read.
    pub(crate) fn in_head(&self) -> bool {
        self.state == State::Headers || (self.state == State::Idle && !self.line.is_empty())
    }

    /// Returns whether a request is partly read.
    pub(crate) fn in_message(&self) -> bool {
        self.in_head() || !matches!(self.state, State::Idle | State::Opaque)
    }

    /// Returns whether the input is no longer validated.
    pub(crate) fn is_opaque(&self) -> bool {
        self.state == State::Opaque
    }

    /// Returns the bytes of the current head so far, or `None` outside of a head.
    pub(crate) fn head_bytes(&self) -> Option<usize> {
        let head = matches!(self.state, State::Idle | State::Headers);
        head.then_some(self.length + self.line.len())
    }

    /// Consumes the available part of a line, and returns its length.
    fn consume_line(&mut self, bytes: &[u8]) -> Result<usize, Violation> {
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

    /// Adds `complete_line_len` to the bytes read so far, and checks them together with the
    /// incomplete line against the limit.
    fn check_length(&mut self, complete_line_len: usize) -> Result<(), Violation> {
        self.length += complete_line_len;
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
        // Each of these checks also rejects CR and NUL.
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
        // A target must not have a fragment. hyper would drop it, but another parser might not.
        let target_byte = |b: &u8| *b > b' ' && *b != b'#';
        let valid = is_token(method) && !target.is_empty() && target.iter().all(target_byte);
        if !valid || !(http_10 || version == b"HTTP/1.1") {
            return Err(Violation::RequestLine);
        }
        self.head = Head {
            http_10,
            is_connect: method == b"CONNECT",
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
            // A leading zero is rejected, because some parsers read such a number as octal.
            if head.length.is_some() || matches!(value, [b'0', _, ..]) {
                return Err(Violation::Length);
            }
            head.length = Some(decimal(value).ok_or(Violation::Length)?);
        } else if name.eq_ignore_ascii_case(b"transfer-encoding") {
            let may_be_chunked = !head.http_10 && !head.chunked && head.length.is_none();
            if !may_be_chunked || !value.eq_ignore_ascii_case(b"chunked") {
                return Err(Violation::Encoding);
            }
            head.chunked = true;
        } else if name.eq_ignore_ascii_case(b"host") {
            if head.has_host || (value.is_empty() && !head.health_check) {
                return Err(Violation::Host);
            }
            head.has_host = true;
        } else if name.eq_ignore_ascii_case(b"upgrade") {
            head.has_upgrade = true;
        }
        Ok(State::Headers)
    }

    fn end_of_head(&mut self) -> Result<State, Violation> {
        let head = self.head;
        if !head.has_host && !head.http_10 && !head.health_check {
            return Err(Violation::Host);
        }
        self.length = 0;
        Ok(match head.length {
            _ if head.chunked => State::ChunkSize,
            Some(length) if length > 0 => State::Fixed(length),
            _ if head.has_upgrade || head.is_connect => State::Opaque,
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

/// Rejects trailers that would affect framing, routing or authorisation (RFC 9110, 6.5.1).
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
    // No early exit, so that the loop can be vectorised.
    let control = |byte: &u8| (*byte < b' ' && *byte != b'\t') || *byte == 0x7f;
    if value
        .iter()
        .fold(false, |found, byte| found | control(byte))
    {
        return Err(Violation::Value);
    }
    Ok((name, trim(value)))
}

/// Returns whether the rest of a chunk size line is empty or valid extensions (RFC 9112, 7.1.1). A
/// lone semicolon or trailing space is invalid, because parsers disagree about them.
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

/// Returns the bytes after a quoted string (RFC 9110, 5.6.4) whose opening quote was consumed.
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

/// Splits `bytes` after the leading token.
fn token(bytes: &[u8]) -> (&[u8], &[u8]) {
    let end = bytes.iter().position(|b| !is_token(&[*b]));
    bytes.split_at(end.unwrap_or(bytes.len()))
}

/// The bytes that are allowed in a token (RFC 9110, 5.6.2).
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

/// Removes leading and trailing spaces and tabs.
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

#[cfg(test)]
mod tests;
