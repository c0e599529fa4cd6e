//! Base32 (RFC 4648) in lowercase and without trailing `=`, so that it is easy to read aloud and
//! needs no quoting in a shell.

use data_encoding::BASE32_NOPAD_NOCASE;

pub(crate) fn encode(bytes: &[u8]) -> String {
    BASE32_NOPAD_NOCASE.encode(bytes).to_ascii_lowercase()
}

/// Decodes exactly `N` bytes. Returns `None` for text that [`encode`] cannot produce from them.
pub(crate) fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
    let bytes = BASE32_NOPAD_NOCASE.decode(text.as_bytes()).ok()?;
    if encode(&bytes) != text {
        return None;
    }
    bytes.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LETTERS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

    #[test]
    fn the_example_of_rfc_4648_is_encoded_in_lowercase() {
        assert_eq!(encode(b"foobar"), "mzxw6ytboi");
    }

    proptest! {
        #[test]
        fn bytes_round_trip(bytes: [u8; 32]) {
            let text = encode(&bytes);
            prop_assert_eq!(text.len(), 52);
            prop_assert_eq!(decode::<32>(&text), Some(bytes));
        }

        #[test]
        fn the_encoding_is_unique(bytes: [u8; 4], at in 0..7_usize, letter in 0..32_usize) {
            let mut text = encode(&bytes).into_bytes();
            prop_assume!(text[at] != LETTERS[letter]);
            text[at] = LETTERS[letter];
            let text = String::from_utf8(text).unwrap_or_default();
            prop_assert_ne!(decode::<4>(&text), Some(bytes));
        }
    }

    #[test]
    fn invalid_text_is_refused() {
        for text in ["", "a", "aa1aaaa", "AAAAAAA", "aaaaaaaa", "aaaaaab"] {
            assert_eq!(decode::<4>(text), None, "{text}");
        }
        assert_eq!(decode::<4>("aaaaaaa"), Some([0; 4]));
    }
}
