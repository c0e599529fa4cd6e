//! Rules that accept the ID tokens of CI jobs.
//!
//! The claims are those of the OIDC reference of GitHub Actions, and of "ID token payload" in
//! GitLab's documentation.

use std::collections::BTreeMap;

use fleet_wire::Wire;

/// The claims of a verified ID token that are strings or numbers.
pub type Claims = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Forge {
    #[wire(1)]
    GitHub,
    #[wire(2)]
    GitLab,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Rule {
    #[wire(1)]
    pub forge: Forge,
    #[wire(2)]
    pub issuer: String,
    /// Only for display, because the name of a repository can pass to another owner.
    #[wire(3)]
    pub repository: String,
    #[wire(4)]
    pub repository_id: u64,
    /// A full ref. With `*` at its end, it is a prefix.
    #[wire(5)]
    pub git_ref: Option<String>,
    /// The environment of the job in the CI system.
    #[wire(6)]
    pub environment: Option<String>,
    /// Also accepts jobs in which a fork's code can run with the repository's identity.
    #[wire(7)]
    pub pull_requests: bool,
}

impl Forge {
    /// The claim with the id of the repository.
    #[must_use]
    pub fn id_claim(self) -> &'static str {
        match self {
            Self::GitHub => "repository_id",
            Self::GitLab => "project_id",
        }
    }
}

impl Rule {
    #[must_use]
    pub fn is_for_repository(&self, claims: &Claims) -> bool {
        claims.get("iss") == Some(&self.issuer)
            && claims.get(self.forge.id_claim()) == Some(&self.repository_id.to_string())
    }

    /// For a job of the rule's repository: describes the first claim that does not match.
    #[must_use]
    pub fn mismatch(&self, claims: &Claims) -> Option<String> {
        let claim = |name: &str| claims.get(name).map_or("", String::as_str);
        let differs = |name, wanted| format!("claim {name} is {:?}, not {wanted:?}", claim(name));
        let (git_ref, trigger) = match self.forge {
            Forge::GitHub => ("ref", "event_name"),
            Forge::GitLab => ("ref_path", "pipeline_source"),
        };
        let matches_ref = |wanted: &str| match wanted.strip_suffix('*') {
            Some(prefix) => claim(git_ref).starts_with(prefix),
            None => claim(git_ref) == wanted,
        };
        if let Some(wanted) = self.git_ref.as_ref().filter(|it| !matches_ref(it)) {
            return Some(differs(git_ref, wanted));
        }
        if let Some(wanted) = self
            .environment
            .as_ref()
            .filter(|it| *it != claim("environment"))
        {
            return Some(differs("environment", wanted));
        }
        let event = claim(trigger);
        let is_request = event.contains("pull_request") || event.contains("merge_request");
        (is_request && !self.pull_requests)
            .then(|| format!("claim {trigger} is {event:?}, which needs --pull-requests"))
    }
}
