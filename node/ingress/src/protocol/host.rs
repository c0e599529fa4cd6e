//! Normalises host names for the lookup in the route table.

use std::borrow::Cow;
use std::net::{Ipv4Addr, Ipv6Addr};

/// The limit of RFC 1035. It also bounds the cost of finding a wildcard route for a host.
const MAX_HOST_BYTES: usize = 253;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidHost {
    #[error("the host is empty")]
    Empty,
    #[error("the host is longer than {MAX_HOST_BYTES} bytes")]
    TooLong,
    #[error("the host contains an invalid character")]
    Character,
    #[error("the port is not a number from 0 to 65535")]
    Port,
}

/// Returns the host in lower case, without port and trailing dot. Borrows in the common case that
/// nothing changes.
pub(crate) fn normalise(authority: &str) -> Result<Cow<'_, str>, InvalidHost> {
    if is_normal(authority) {
        return Ok(Cow::Borrowed(authority));
    }
    let host = without_port(authority)?;
    if let Some(inner) = host.strip_prefix('[') {
        let inner = inner.strip_suffix(']').ok_or(InvalidHost::Character)?;
        inner
            .parse::<Ipv6Addr>()
            .map_err(|_| InvalidHost::Character)?;
        return Ok(Cow::Owned(host.to_ascii_lowercase()));
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.is_empty() {
        return Err(InvalidHost::Empty);
    }
    if host.len() > MAX_HOST_BYTES {
        return Err(InvalidHost::TooLong);
    }
    // Underscores are not valid in host names, but occur in practice and are harmless.
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
    if !host.bytes().all(allowed) || host.starts_with('.') || host.contains("..") {
        return Err(InvalidHost::Character);
    }
    if host.bytes().any(|b| b.is_ascii_uppercase()) {
        return Ok(Cow::Owned(host.to_ascii_lowercase()));
    }
    Ok(Cow::Borrowed(host))
}

/// Returns whether `text` is already normalised. This is the fast path for every request.
fn is_normal(text: &str) -> bool {
    let mut previous = DOT;
    let valid = |byte: u8| {
        let valid = BYTE_CLASSES[usize::from(byte)] + previous < OTHER;
        previous = BYTE_CLASSES[usize::from(byte)];
        valid
    };
    text.len() <= MAX_HOST_BYTES && text.bytes().all(valid) && previous != DOT
}

/// Byte classes for `is_normal`. The values are chosen so that the sum for two adjacent bytes
/// reaches `OTHER` if one is invalid or both are dots.
const LETTER: u8 = 1;
const DOT: u8 = 2;
const OTHER: u8 = 4;
const BYTE_CLASSES: [u8; 256] = {
    let (mut classes, mut byte) = ([OTHER; 256], 0);
    while byte < 256 {
        classes[byte] = match byte as u8 {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => LETTER,
            b'.' => DOT,
            _ => OTHER,
        };
        byte += 1;
    }
    classes
};

/// Normalises a host of the route table: a name, optionally with `*` as its first label.
pub(crate) fn normalise_pattern(input: &str) -> Option<String> {
    let (wildcard, name) = match input.strip_prefix("*.") {
        Some(name) => ("*.", name),
        None => ("", input),
    };
    let wildcard_on_ip = !wildcard.is_empty() && name.parse::<Ipv4Addr>().is_ok();
    if name.contains(':') || wildcard_on_ip {
        return None;
    }
    Some(format!("{wildcard}{}", normalise(name).ok()?))
}

fn without_port(authority: &str) -> Result<&str, InvalidHost> {
    let after_bracket = authority.rfind(']').map_or(0, |end| end + 1);
    let Some(colon) = authority[after_bracket..].find(':') else {
        return Ok(authority);
    };
    let (host, port) = authority.split_at(after_bracket + colon);
    let port = &port[1..];
    let digits = port.len() <= 5 && port.bytes().all(|b| b.is_ascii_digit());
    // An empty port is valid and means the default.
    if !digits || (!port.is_empty() && port.parse::<u16>().is_err()) {
        return Err(InvalidHost::Port);
    }
    Ok(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalised_or_rejected() {
        let table: &[(&str, Result<&str, InvalidHost>)] = &[
            ("www.prod.shop.test", Ok("www.prod.shop.test")),
            ("WWW.Prod.shop.TEST:8080", Ok("www.prod.shop.test")),
            ("www.prod.shop.test.", Ok("www.prod.shop.test")),
            ("www.prod.shop.test.:80", Ok("www.prod.shop.test")),
            ("www:", Ok("www")),
            ("127.0.0.1:8080", Ok("127.0.0.1")),
            ("[::1]:80", Ok("[::1]")),
            ("[::1", Err(InvalidHost::Port)),
            ("[www]", Err(InvalidHost::Character)),
            ("", Err(InvalidHost::Empty)),
            (".", Err(InvalidHost::Empty)),
            (":80", Err(InvalidHost::Empty)),
            ("a..b", Err(InvalidHost::Character)),
            (".a", Err(InvalidHost::Character)),
            ("a b", Err(InvalidHost::Character)),
            ("user@a", Err(InvalidHost::Character)),
            ("a/b", Err(InvalidHost::Character)),
            ("a,b", Err(InvalidHost::Character)),
            ("bücher", Err(InvalidHost::Character)),
            ("a:http", Err(InvalidHost::Port)),
            ("a:99999", Err(InvalidHost::Port)),
            ("a:80:80", Err(InvalidHost::Port)),
            ("a:+1", Err(InvalidHost::Port)),
        ];
        for (input, expected) in table {
            assert_eq!(
                normalise(input).as_deref(),
                expected.as_ref().copied(),
                "{input:?}"
            );
        }
        assert_eq!(normalise(&"a".repeat(254)), Err(InvalidHost::TooLong));
    }

    #[test]
    fn host_patterns_are_normalised_or_rejected() {
        for good in ["www.test", "*.www.test", "127.0.0.1"] {
            assert_eq!(normalise_pattern(good).as_deref(), Some(good));
        }
        assert_eq!(
            normalise_pattern("*.WWW.test.").as_deref(),
            Some("*.www.test")
        );
        for bad in [
            "",
            "*",
            "*.",
            "www.*.test",
            "www:80",
            "*.10.0.0.1",
            "*.*.test",
        ] {
            assert_eq!(normalise_pattern(bad), None, "{bad}");
        }
    }
}
