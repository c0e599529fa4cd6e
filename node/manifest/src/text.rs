//! Turns the bytes of a user's file into text. A byte order mark selects UTF-8 or UTF-16, which
//! Windows PowerShell writes, and is removed. A file without a mark is UTF-8.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Returns `None` if the bytes are not valid in their encoding.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<String> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    (!is_malformed).then(|| text.into_owned())
}

/// Like [`decode`], but invalid bytes become U+FFFD. Only for a file that is searched, and for
/// a Dockerfile or an ignore file, in whose comments Docker and Git accept any bytes.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Removes the mark from the content of a file that a caller of the API has sent as a string.
#[must_use]
pub fn without_mark(text: &str) -> Cow<'_, str> {
    UTF_8.decode(text.as_bytes()).0
}

/// Returns the byte order mark that an edited copy of the file begins with, or nothing.
#[must_use]
pub fn mark(bytes: &[u8]) -> &'static str {
    Encoding::for_bom(bytes).map_or("", |_| "\u{feff}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_selects_the_encoding() {
        for bytes in [
            &b"A\xc3\xa9"[..],
            b"\xef\xbb\xbfA\xc3\xa9",
            b"\xff\xfeA\0\xe9\0",
            b"\xfe\xff\0A\0\xe9",
        ] {
            assert_eq!(decode(bytes).as_deref(), Some("Aé"), "{bytes:?}");
            assert_eq!(decode_lossy(bytes), "Aé", "{bytes:?}");
        }
        assert_eq!(["\u{feff}Aé", "Aé"].map(without_mark), ["Aé"; 2]);
    }

    #[test]
    fn invalid_bytes_are_refused() {
        // Latin-1, half a unit of UTF-16, and half a surrogate pair.
        for bytes in [&b"A\xe9"[..], b"\xff\xfeA\0B", b"\xff\xfe\x00\xd8"] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }
}
