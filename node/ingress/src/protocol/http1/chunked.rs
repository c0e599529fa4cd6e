//! Decodes chunked response bodies (RFC 9112, 7.1).

use bytes::{Buf as _, Bytes, BytesMut};
use http::HeaderMap;

use super::head::{self, MalformedResponse};

#[derive(Debug, Default)]
pub(crate) struct ChunkedDecoder(State);

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Size,
    /// The remaining bytes of the current chunk.
    Data(u64),
    /// The CRLF after a chunk.
    End,
    Trailers,
    Done,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decoded {
    Data(Bytes),
    Trailers(HeaderMap),
    Done,
    NeedMore,
}

/// The limit for a chunk size with its extensions.
const MAX_LINE_BYTES: usize = 1 << 10;

impl ChunkedDecoder {
    /// Removes the next part of the body from `bytes`.
    pub(crate) fn next(&mut self, bytes: &mut BytesMut) -> Result<Decoded, MalformedResponse> {
        loop {
            self.0 = match &mut self.0 {
                State::Size => match line(bytes)? {
                    None => return Ok(Decoded::NeedMore),
                    Some(line) => match size(&line)? {
                        0 => State::Trailers,
                        size => State::Data(size),
                    },
                },
                State::Data(0) => State::End,
                State::Data(_) if bytes.is_empty() => return Ok(Decoded::NeedMore),
                State::Data(remaining) => {
                    return Ok(Decoded::Data(head::take_up_to(bytes, remaining)));
                }
                State::End => match line(bytes)? {
                    None => return Ok(Decoded::NeedMore),
                    Some(line) if line.is_empty() => State::Size,
                    Some(_) => return Err(MalformedResponse::Chunk),
                },
                State::Trailers => match head::trailers(bytes)? {
                    None => return Ok(Decoded::NeedMore),
                    Some(trailers) if trailers.is_empty() => State::Done,
                    Some(trailers) => {
                        self.0 = State::Done;
                        return Ok(Decoded::Trailers(trailers));
                    }
                },
                State::Done => return Ok(Decoded::Done),
            };
        }
    }
}

/// Removes a line from `bytes`, and returns it without the CRLF.
fn line(bytes: &mut BytesMut) -> Result<Option<BytesMut>, MalformedResponse> {
    let searched = &bytes[..bytes.len().min(MAX_LINE_BYTES)];
    let Some(end) = memchr::memchr(b'\n', searched) else {
        let too_long = searched.len() == MAX_LINE_BYTES;
        return if too_long {
            Err(MalformedResponse::Chunk)
        } else {
            Ok(None)
        };
    };
    let mut line = bytes.split_to(end);
    bytes.advance(1);
    if line.last() != Some(&b'\r') {
        return Err(MalformedResponse::Chunk);
    }
    line.truncate(end - 1);
    Ok(Some(line))
}

/// Parses a chunk size. Some servers pad it with spaces.
fn size(line: &[u8]) -> Result<u64, MalformedResponse> {
    let digits = line.iter().take_while(|b| b.is_ascii_hexdigit()).count();
    let (size, rest) = line.split_at(digits);
    let has_valid_end = matches!(rest.trim_ascii_start(), [] | [b';', ..]);
    let size = std::str::from_utf8(size).ok().filter(|_| has_valid_end);
    size.and_then(|size| u64::from_str_radix(size, 16).ok())
        .ok_or(MalformedResponse::Chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes `text` in reads of `step` bytes. Returns the data and the number of trailers.
    fn read(text: &str, step: usize) -> Result<Option<(Vec<u8>, usize)>, MalformedResponse> {
        let (mut chunks, mut bytes) = (ChunkedDecoder::default(), BytesMut::new());
        let (mut data, mut trailers) = (Vec::new(), 0);
        for part in text.as_bytes().chunks(step) {
            bytes.extend_from_slice(part);
            loop {
                match chunks.next(&mut bytes)? {
                    Decoded::Data(more) => data.extend_from_slice(&more),
                    Decoded::Trailers(fields) => trailers += fields.len(),
                    Decoded::Done => {
                        assert!(bytes.is_empty(), "input was left over");
                        return Ok(Some((data, trailers)));
                    }
                    Decoded::NeedMore => break,
                }
            }
        }
        Ok(None)
    }

    #[test]
    fn bodies_are_decoded_for_any_read_size() {
        let whole = [
            ("0\r\n\r\n", "", 0),
            ("5\r\nhello\r\n0\r\n\r\n", "hello", 0),
            (
                "A;x=y\r\n0123456789\r\n1 \r\nz\r\n0\r\n\r\n",
                "0123456789z",
                0,
            ),
            ("1\r\n\n\r\n0\r\nX-Sum: 1\r\nX: 2\r\n\r\n", "\n", 2),
        ];
        for (text, data, trailers) in whole {
            for step in 1..=text.len() {
                let read = read(text, step).unwrap();
                assert_eq!(read, Some((data.into(), trailers)), "{text:?} by {step}");
            }
            let truncated = read(&text[..text.len() - 1], text.len());
            assert_eq!(truncated.unwrap(), None, "{text:?} is incomplete");
        }
    }

    #[test]
    fn invalid_chunks_are_rejected() {
        let too_long = "1;".to_owned() + &"x".repeat(MAX_LINE_BYTES);
        for text in [
            "\r\n",
            "x\r\n",
            "-1\r\n",
            "5\nhello",
            "1 2\r\n",
            "2\r\nhello\r\n",
            "fffffffffffffffff\r\n",
            "0\r\nno trailer\r\n\r\n",
            &too_long,
        ] {
            assert!(read(text, text.len()).is_err(), "{text:?}");
        }
    }
}
