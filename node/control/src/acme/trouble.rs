//! Why an order does not go on.

use std::collections::BTreeSet;

use fleet_model::Time;
use instant_acme::{Error, Identifier, Problem};

use super::http;

/// What is to be made of a step that failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// Somebody else was there before; what there is now says what is next.
    Overtaken,
    /// It is no matter of the order: this node cannot commit or read something, or was unlucky. The
    /// same step is taken again.
    Local(String),
    /// The order has come to nothing.
    Order {
        problem: String,
        /// The authority wants to hear nothing before.
        not_before: Option<Time>,
        /// It does not know the account.
        stranger: bool,
        /// Hosts that it does not believe to be ours.
        refused: BTreeSet<String>,
        /// The step can be repeated.
        temporary: bool,
    },
}

const UNKNOWN_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// It has nothing against the hosts.
const RATE_LIMITED: &str = "urn:ietf:params:acme:error:rateLimited";

/// A number that was to be used once was too old, and those after it too: only bad luck, or an
/// authority that has just begun anew (RFC 8555, 6.5).
const BAD_NONCE: &str = "urn:ietf:params:acme:error:badNonce";

impl Trouble {
    pub(super) fn of_order(problem: impl Into<String>) -> Self {
        Self::of_hosts(problem, BTreeSet::new())
    }

    /// The authority does not believe these to be ours.
    pub(super) fn of_hosts(problem: impl Into<String>, refused: BTreeSet<String>) -> Self {
        Self::Order {
            problem: problem.into(),
            not_before: None,
            stranger: false,
            refused,
            temporary: false,
        }
    }

    /// What the authority said, or why it could not be heard.
    pub(super) fn of(error: &Error, not_before: Option<Time>) -> Self {
        let (problem, stranger, refused) = match error {
            Error::Api(problem) if problem.r#type.as_deref() == Some(BAD_NONCE) => {
                return Self::Local(worded(problem));
            }
            Error::Api(problem) => (
                worded(problem),
                problem.r#type.as_deref() == Some(UNKNOWN_ACCOUNT),
                named(problem),
            ),
            other => (with_causes(other), false, BTreeSet::new()),
        };
        Self::Order {
            problem,
            not_before,
            stranger,
            refused,
            temporary: http::is_temporary(error),
        }
    }

    /// The same of an order for the hosts `asked`. Of a single one that is refused, Let's Encrypt speaks in its
    /// sentence alone, in quotes (`Cannot issue for "shop.internal": …`); it lists them when there are several.
    pub(super) fn of_asking(
        error: &Error,
        not_before: Option<Time>,
        asked: &BTreeSet<String>,
    ) -> Self {
        let mut trouble = Self::of(error, not_before);
        if let (Self::Order { refused, .. }, Error::Api(problem)) = (&mut trouble, error)
            && refused.is_empty()
            && problem.r#type.as_deref() != Some(RATE_LIMITED)
        {
            let said = problem.detail.as_deref().unwrap_or_default();
            let quoted = |host: &&String| said.contains(&format!("\"{host}\""));
            refused.extend(asked.iter().filter(quoted).cloned());
        }
        trouble
    }
}

/// A problem in the authority's words: the last part of its type, and what it says.
pub(super) fn worded(problem: &Problem) -> String {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    let kind = kind.rsplit(':').next().unwrap_or_default();
    let own = problem.detail.as_deref().into_iter();
    let parts = problem.subproblems.iter();
    let details: Vec<&str> = own
        .chain(parts.filter_map(|part| part.detail.as_deref()))
        .collect();
    match (kind, details.join("; ")) {
        ("", details) if details.is_empty() => "the authority gave no reason".to_owned(),
        ("", details) => details,
        (kind, details) if details.is_empty() => kind.to_owned(),
        (kind, details) => format!("{kind}: {details}"),
    }
}

/// The hosts that are refused by a problem.
fn named(problem: &Problem) -> BTreeSet<String> {
    if problem.r#type.as_deref() == Some(RATE_LIMITED) {
        return BTreeSet::new();
    }
    let parts = problem.subproblems.iter();
    parts
        .filter_map(|part| match &part.identifier {
            Some(Identifier::Dns(host)) => Some(host.clone()),
            _ => None,
        })
        .collect()
}

fn with_causes(error: &Error) -> String {
    let mut said = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        said = format!("{said}: {error}");
        cause = error.source();
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_are_told_in_the_authoritys_words() {
        let problem = |json: &str| worded(&serde_json::from_str(json).expect("a problem"));
        let whole = r#"{"type": "urn:ietf:params:acme:error:dns", "detail": "no address",
            "subproblems": [{"type": "x", "detail": "of b.test"}]}"#;
        assert_eq!(problem(whole), "dns: no address; of b.test");
        assert_eq!(problem(r#"{"detail": "no"}"#), "no");
        assert_eq!(problem(r#"{"type": "about:blank"}"#), "blank");
        assert_eq!(problem("{}"), "the authority gave no reason");
    }

    #[test]
    fn hosts_that_a_problem_names_are_refused() {
        let problem = r#"{"type": "urn:ietf:params:acme:error:rejectedIdentifier", "subproblems":
            [{"identifier": {"type": "dns", "value": "b.test"}, "detail": "not yours"}]}"#;
        let problem = Error::Api(serde_json::from_str(problem).expect("a problem"));
        let Trouble::Order { refused, .. } = Trouble::of(&problem, None) else {
            panic!("it is one of the order");
        };
        assert_eq!(refused, BTreeSet::from(["b.test".to_owned()]));
    }

    #[test]
    fn a_single_host_that_is_refused_is_found_in_the_sentence() {
        let asked = ["shop.internal", "www.shop.test"].map(str::to_owned).into();
        let refused = |kind: &str| {
            let problem = serde_json::json!({
                "type": format!("urn:ietf:params:acme:error:{kind}"),
                "detail": "Cannot issue for \"shop.internal\": Domain name does not end with a valid public \
                    suffix (TLD)",
            });
            let problem = Error::Api(serde_json::from_value(problem).expect("a problem"));
            match Trouble::of_asking(&problem, None, &asked) {
                Trouble::Order { refused, .. } => refused,
                other => panic!("{other:?}"),
            }
        };
        let one = BTreeSet::from(["shop.internal".to_owned()]);
        assert_eq!(refused("rejectedIdentifier"), one);
        // That says nothing against the host.
        assert_eq!(refused("rateLimited"), BTreeSet::new());
    }

    #[test]
    fn bad_luck_is_no_failure_of_the_order() {
        let problem: Problem =
            serde_json::from_value(serde_json::json!({ "type": BAD_NONCE })).expect("a problem");
        let trouble = Trouble::of(&Error::Api(problem), None);
        assert_eq!(trouble, Trouble::Local("badNonce".to_owned()));
    }

    #[test]
    fn an_account_that_is_not_known_is_told_apart() {
        for (kind, expected) in [(UNKNOWN_ACCOUNT, true), ("about:blank", false)] {
            let problem: Problem =
                serde_json::from_value(serde_json::json!({ "type": kind })).expect("a problem");
            let trouble = Trouble::of(&Error::Api(problem), Some(Time(7)));
            let Trouble::Order {
                stranger,
                not_before,
                ..
            } = trouble
            else {
                panic!("{trouble:?}");
            };
            assert_eq!((stranger, not_before), (expected, Some(Time(7))));
        }
    }
}
