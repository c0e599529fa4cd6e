//! The domains that `fleet domains add` gives an environment.

use std::collections::BTreeMap;

use derive_more::Display;
use fleet_wire::Wire;

use crate::{ids::ServiceName, manifest::check, written::is_within};

pub const MAX_DOMAINS: usize = 500;
const MAX_PATH_BYTES: usize = 255;
const MAX_HEADER_BYTES: usize = 4096;
/// These describe the connection or the body, which the ingress must state correctly.
const RESERVED_HEADERS: [&str; 10] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-range",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// A host with an optional path prefix, as in `example.org/api`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire, Display)]
#[display("{host}{path}")]
pub struct Pattern {
    /// The first label can be `*`.
    #[wire(1)]
    pub host: String,
    /// Empty, or whole segments that each begin with `/`.
    #[wire(2)]
    pub path: String,
}

/// What happens with the requests that match a [`Pattern`].
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Domain {
    #[wire(1)]
    pub action: Action,
    /// Response headers, by lowercase name. An empty value removes the header.
    #[wire(2)]
    pub headers: BTreeMap<String, String>,
    #[wire(3)]
    pub compress: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Action {
    #[wire(1)]
    Forward {
        #[wire(1)]
        service: ServiceName,
        /// The service gets the path without the prefix.
        #[wire(2)]
        strip: bool,
    },
    #[wire(2)]
    Redirect {
        #[wire(1)]
        to: Pattern,
        /// Also requests with plain HTTP are sent to HTTPS.
        #[wire(2)]
        https: bool,
        #[wire(3)]
        temporary: bool,
    },
}

impl Pattern {
    /// Also accepts a URL as a browser shows it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let rest = text
            .strip_prefix("https://")
            .or(text.strip_prefix("http://"))
            .unwrap_or(text);
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        let path = path
            .strip_suffix("/*")
            .or(path.strip_suffix('/'))
            .unwrap_or(path)
            .to_owned();
        if check::domain(&host).is_err() {
            let form = if host.is_ascii() {
                "with a dot, as shop.example.org or *.example.org, and no address or port"
            } else {
                "in its ASCII form, with xn--"
            };
            return Err(format!(
                "{:?} must be a host name {form}",
                format!("{host:.100}")
            ));
        }
        let is_segment = |it: &str| {
            !matches!(it, "" | "." | "..")
                && it
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"-._~@+:".contains(&b))
        };
        if path.len() > MAX_PATH_BYTES || !path.split('/').skip(1).all(is_segment) {
            return Err(format!(
                "a path has up to {MAX_PATH_BYTES} letters, digits and -._~@+: in segments, as /api/v1"
            ));
        }
        Ok(Self { host, path })
    }

    /// Whether it matches every request that `other` matches.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let has_host = self
            .host
            .strip_prefix('*')
            .map_or(self.host == other.host, |suffix| {
                other.host.ends_with(suffix)
            });
        has_host && is_within(&other.path, &self.path)
    }
}

impl Domain {
    #[must_use]
    pub fn service(&self) -> Option<&ServiceName> {
        match &self.action {
            Action::Forward { service, .. } => Some(service),
            Action::Redirect { .. } => None,
        }
    }

    pub(crate) fn check(&self, pattern: &Pattern) -> Result<(), String> {
        if self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum::<usize>()
            > MAX_HEADER_BYTES
        {
            return Err(format!(
                "the headers of a domain can have {MAX_HEADER_BYTES} bytes"
            ));
        }
        for (name, value) in &self.headers {
            let is_name = !name.is_empty()
                && name
                    .bytes()
                    .all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
            if !is_name || !value.bytes().all(|b| matches!(b, b' '..=b'~')) {
                return Err(format!(
                    "the header {name:?} must have the form Name: value, in one line of ASCII"
                ));
            }
            if RESERVED_HEADERS.contains(&name.as_str()) {
                return Err(format!(
                    "the header {name} cannot be changed, because it describes the transfer"
                ));
            }
        }
        match &self.action {
            Action::Forward { strip: true, .. } if pattern.path.is_empty() => {
                Err(format!("{pattern} has no path to strip"))
            }
            Action::Redirect { to, .. } if to.host.starts_with('*') => {
                Err("a redirect cannot lead to a wildcard".to_owned())
            }
            _ => Ok(()),
        }
    }
}
