//! Validated branch names, commit ids and remotes. They become arguments of `git` or `ssh`.

use std::sync::Arc;

use fleet_wire::{Wire, text_value};

use crate::{Rejection, ids::display_as_str, rejection::Code};

const MAX_BRANCH: usize = 200;
const MAX_URL: usize = 1024;
const MAX_HOST_KEY: usize = 4096;

/// A branch, without `refs/heads/`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BranchName(Arc<str>);

text_value!(BranchName, |name| name.0, |text| Self::parse(text).ok());

impl BranchName {
    /// The name under which a preview tracks the branch of a pull request. With the real name, its
    /// builds would be tied to those of the other environments that track the branch.
    #[must_use]
    pub fn of_pull(number: u64) -> Self {
        Self(format!("refs/pull/{number}").into())
    }

    #[must_use]
    pub fn pull_number(&self) -> Option<u64> {
        self.0.strip_prefix("refs/pull/")?.parse().ok()
    }

    /// Applies the rules of git-check-ref-format(1).
    pub fn parse(name: &str) -> Result<Self, Rejection> {
        let part =
            |part: &str| !part.is_empty() && !part.starts_with('.') && !part.ends_with(".lock");
        let valid = name.len() <= MAX_BRANCH
            && name.split('/').all(part)
            && !name.contains(|c: char| c.is_control() || " ~^:?*[\\".contains(c))
            && !name.contains("..")
            && !name.contains("@{")
            && !name.starts_with('-')
            && !name.ends_with('.')
            && name != "HEAD";
        if valid {
            return Ok(Self(name.into()));
        }
        let message = format!(
            "{:?} is not a valid branch name",
            format!("{name:.MAX_BRANCH$}")
        );
        let hint = format!("name one branch, such as main, in at most {MAX_BRANCH} bytes");
        Err(Rejection::new(Code::InvalidName, message).hint(hint))
    }

    #[must_use]
    pub fn from_ref(reference: &str) -> Option<Self> {
        Self::parse(reference.strip_prefix("refs/heads/")?).ok()
    }
}

display_as_str!(BranchName);

/// The SHA-1 of a commit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitId(Arc<str>);

text_value!(CommitId, |id| id.0, |text| Self::parse(text));

impl CommitId {
    /// The id that Git uses for "no commit".
    pub const NONE: &str = "0000000000000000000000000000000000000000";

    #[must_use]
    pub fn parse(id: &str) -> Option<Self> {
        let hex = id.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        (hex && id.len() == Self::NONE.len() && id != Self::NONE).then(|| Self(id.into()))
    }
}

display_as_str!(CommitId);

/// A repository on a Git server.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Remote {
    #[wire(1)]
    pub url: String,
    /// The SSH host key, as `TYPE BASE64`.
    #[wire(2)]
    pub host_key: Option<String>,
}

impl Remote {
    /// `host_key` is empty, or a line of a `.pub` file or of `known_hosts`. Errors do not quote the
    /// input, which may contain a password.
    pub fn parse(url: &str, host_key: &str) -> Result<Self, Rejection> {
        let invalid =
            |message: &str, hint: &str| Rejection::new(Code::InvalidValue, message).hint(hint);
        if !is_url(url) {
            let hint = "use git@HOST:PATH, ssh://git@HOST[:PORT]/PATH, \
                        or https://HOST/PATH without a login";
            return Err(invalid("invalid repository URL", hint));
        }
        let key = parse_host_key(host_key);
        if key.is_none() && !host_key.is_empty() {
            let hint = "give one key, such as \"ssh-ed25519 AAAA...\"";
            return Err(invalid("invalid host key", hint));
        }
        Ok(Self {
            url: url.to_owned(),
            host_key: key,
        })
    }
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(allowed)
}

/// Whether `url` is an accepted repository URL. Local paths, Git remote helpers
/// (`helper::address`), passwords and anything that looks like an option are not.
fn is_url(url: &str) -> bool {
    let (is_ssh, parts) = match url.split_once("://") {
        None => (true, url.split_once(':')),
        Some(("ssh", rest)) => (true, rest.split_once('/')),
        Some(("https" | "http" | "git", rest)) => (false, rest.split_once('/')),
        Some(_) => return false,
    };
    let (authority, path) = parts.unwrap_or_default();
    let host = match authority.split_once('@') {
        Some((user, host)) if is_ssh && consists_of(user, "._-") => host,
        _ => authority,
    };
    url.len() <= MAX_URL && consists_of(host, "._-:[]") && consists_of(path, "._-/~%+")
}

fn parse_host_key(text: &str) -> Option<String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    // An SSH key starts with the 32-bit length of its type name, which is `AAAA` in base64.
    let is_key = |pair: &&[&str]| {
        consists_of(pair[0], "-@.") && pair[1].starts_with("AAAA") && consists_of(pair[1], "+/=")
    };
    let key = words.windows(2).find(is_key)?.join(" ");
    (key.len() <= MAX_HOST_KEY).then_some(key)
}
