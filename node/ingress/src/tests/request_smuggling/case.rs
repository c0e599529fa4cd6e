//! Parses `cases.txt`.

use std::fmt;

#[derive(Debug)]
pub(super) struct Case {
    pub(super) name: &'static str,
    /// How strictly the outcome is required: `must`, `should`, `may` or `none`.
    pub(super) level: &'static str,
    pub(super) expected: Vec<Expected>,
    pub(super) bytes: Vec<u8>,
    /// The client shuts down its sending side after the bytes.
    pub(super) half_close: bool,
}

/// An acceptable outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Status(u16),
    Success,
    /// A 2xx response, after which the connection closes.
    SuccessThenClose,
    /// The connection closes without a response.
    Close,
    /// Any status except 101, or a close without a response.
    NoUpgrade,
}

/// The actual outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Status(u16, ConnectionState),
    /// The connection closed without a response.
    None,
    /// Neither a response nor a close arrived in time.
    Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionState {
    Open,
    Closed,
}

impl Case {
    /// Returns all cases, with `host` substituted.
    pub(super) fn all(host: &str) -> Vec<Self> {
        let lines = include_str!("cases.txt").lines();
        let content = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut cases: Vec<Self> = Vec::new();
        for line in content {
            match line.strip_prefix("  ") {
                None => cases.push(Self::from_title(line)),
                Some(text) => {
                    let case = cases.last_mut().expect("bytes belong to a case");
                    let (text, half_close) = match text.strip_suffix("{EOF}") {
                        Some(text) => (text, true),
                        None => (text, false),
                    };
                    case.bytes.extend(bytes(text, host));
                    case.half_close = half_close;
                }
            }
        }
        cases
    }

    fn from_title(line: &'static str) -> Self {
        let mut words = line.split(' ');
        let mut word = || words.next().expect("name, level, answers");
        let (name, level) = (word(), word());
        Self {
            name,
            level,
            expected: words.map(Expected::parse).collect(),
            bytes: Vec::new(),
            half_close: false,
        }
    }

    pub(super) fn accepts(&self, outcome: Outcome) -> bool {
        self.expected
            .iter()
            .any(|expected| expected.matches(outcome))
    }

    pub(super) fn is_head_request(&self) -> bool {
        self.bytes.starts_with(b"HEAD ")
    }
}

impl Expected {
    fn parse(word: &str) -> Self {
        match word {
            "2xx" => Self::Success,
            "2xx-close" => Self::SuccessThenClose,
            "close" => Self::Close,
            "other" => Self::NoUpgrade,
            status => Self::Status(status.parse().expect("a status")),
        }
    }

    fn matches(self, outcome: Outcome) -> bool {
        match (self, outcome) {
            (Self::Status(expected), Outcome::Status(status, _)) => status == expected,
            (Self::Success, Outcome::Status(status, _)) => (200..300).contains(&status),
            (Self::SuccessThenClose, Outcome::Status(status, ConnectionState::Closed)) => {
                (200..300).contains(&status)
            }
            (Self::Close, Outcome::None) => true,
            (Self::NoUpgrade, Outcome::Status(status, _)) => status != 101,
            (Self::NoUpgrade, Outcome::None) => true,
            _ => false,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Status(status, ConnectionState::Open) => format!("{status}"),
            Self::Status(status, ConnectionState::Closed) => format!("{status} closed"),
            Self::None => "closed".to_owned(),
            Self::Timeout => "timeout".to_owned(),
        };
        f.pad(&text)
    }
}

/// Expands the escapes and placeholders of a line.
fn bytes(text: &str, host: &str) -> Vec<u8> {
    let mut out = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(['\\', '{']) {
        out.extend_from_slice(&rest.as_bytes()[..at]);
        rest = &rest[at..];
        rest = if let Some(after) = rest.strip_prefix('{') {
            let end = after.find('}').expect("a closing brace");
            out.extend(braced(&after[..end], host));
            &after[end + 1..]
        } else {
            let (byte, length) = escaped(&rest[1..]);
            out.push(byte);
            &rest[1 + length..]
        };
    }
    out.extend_from_slice(rest.as_bytes());
    out
}

/// `{h}` is the host, `{H}` a whole `Host` line, and `{A*9}` is `A` nine times.
fn braced(inside: &str, host: &str) -> Vec<u8> {
    match inside {
        "h" => host.as_bytes().to_vec(),
        "H" => format!("Host: {host}\r\n").into_bytes(),
        repeated => {
            let (what, count) = repeated.rsplit_once('*').expect("a repetition");
            bytes(what, host).repeat(count.parse().expect("a number"))
        }
    }
}

/// Returns the escaped byte, and the length of the escape without its backslash.
fn escaped(text: &str) -> (u8, usize) {
    match text.as_bytes()[0] {
        b'r' => (b'\r', 1),
        b'n' => (b'\n', 1),
        b't' => (b'\t', 1),
        b'0' => (0, 1),
        b'\\' => (b'\\', 1),
        b'x' => (u8::from_str_radix(&text[1..3], 16).expect("two digits"), 3),
        other => panic!("\\{} is not a valid escape", char::from(other)),
    }
}
