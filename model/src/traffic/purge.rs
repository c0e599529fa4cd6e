//! Purges: orders to all ingresses to remove responses from their caches.

use std::sync::Arc;

use fleet_wire::Wire;

use crate::rejection::{Code, Rejection};

/// The most purges in one command. As many are kept, because the routes carry them.
pub const MAX_PURGES: usize = 100;
const MAX_BYTES: usize = 2_048;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Purge {
    #[wire(1)]
    Url {
        /// Empty: all hosts of the environment.
        #[wire(1)]
        host: Arc<str>,
        /// With the query, and encoded as in a request.
        #[wire(2)]
        path: Arc<str>,
        #[wire(3)]
        is_prefix: bool,
    },
    #[wire(2)]
    Tag(Arc<str>),
}

/// The purges of an environment. An ingress that has missed more than the `recent` ones empties its
/// cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Purges {
    #[wire(1)]
    pub count: u64,
    #[wire(2)]
    pub recent: Vec<Purge>,
}

impl Purge {
    /// Parses a URL or a path, also as the address bar of a browser shows it.
    pub fn url(text: &str, is_prefix: bool) -> Result<Self, Rejection> {
        let text = checked(text)?;
        if text.ends_with('*') {
            let message = format!("{text:?} has a wildcard");
            return Err(invalid(message).hint("give the part before it with --prefix"));
        }
        let rest = text.split('#').next().unwrap_or_default();
        let rest = match rest.split_once("://") {
            Some((scheme, rest)) if !scheme.contains('/') => rest,
            _ => rest,
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let host = authority.split(':').next().unwrap_or_default();
        let mut encoded = String::from("/");
        for byte in path.strip_prefix('/').unwrap_or(path).bytes() {
            match byte.is_ascii_graphic() {
                true => encoded.push(byte.into()),
                false => encoded += &format!("%{byte:02X}"),
            }
        }
        Ok(Self::Url {
            host: host.trim_end_matches('.').to_ascii_lowercase().into(),
            path: checked(&encoded)?.into(),
            is_prefix,
        })
    }

    pub fn tag(text: &str) -> Result<Self, Rejection> {
        let text = checked(text)?;
        if text.contains([',', ' ', '\t']) {
            let message = format!("the tag {text:?} has a space or a comma");
            return Err(invalid(message).hint("give each tag with its own --tag"));
        }
        Ok(Self::Tag(text.into()))
    }
}

impl Purges {
    /// An empty list purges everything.
    pub(crate) fn add(&mut self, purges: Vec<Purge>) {
        self.count += purges.len().max(1) as u64;
        if purges.is_empty() {
            self.recent.clear();
        }
        self.recent.extend(purges);
        self.recent
            .drain(..self.recent.len().saturating_sub(MAX_PURGES));
    }
}

fn checked(text: &str) -> Result<&str, Rejection> {
    let text = text.trim();
    match text.len() {
        1..=MAX_BYTES => Ok(text),
        length => Err(invalid(format!(
            "a URL, prefix or tag must have 1 to {MAX_BYTES} bytes, not {length}"
        ))),
    }
}

fn invalid(message: String) -> Rejection {
    Rejection::new(Code::InvalidValue, message)
}
