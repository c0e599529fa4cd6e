//! The errors of ACME orders. An order has two steps: placing it with the CA, and finishing it once
//! the challenge responses are served.

use std::collections::BTreeSet;

use fleet_model::Time;
use instant_acme::{Error, Identifier, Problem};

use super::http::{self, format_problem};
use crate::errors::with_causes;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum AcmeError {
    /// The order has changed in the meantime. The current state determines the next step.
    Outdated,
    /// An error that is unrelated to the order, such as a failed commit or a bad nonce. The step is
    /// repeated.
    Local(String),
    /// A step has failed. This fails the order, unless the error is `temporary` and a retry
    /// succeeds.
    Order {
        problem: String,
        /// The `Retry-After` of the CA.
        not_before: Option<Time>,
        /// The CA does not know the account.
        unknown_account: bool,
        /// The hosts that the CA has refused.
        refused: BTreeSet<String>,
        /// A retry may succeed: there was no response, the status was 429 or 5xx, or the CA is
        /// still processing the order.
        temporary: bool,
    },
}

const UNKNOWN_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// The problem type of a rate limit. It does not mean that the hosts are invalid.
const RATE_LIMITED: &str = "urn:ietf:params:acme:error:rateLimited";

/// The nonce was rejected in every retry, for example because the CA has restarted (RFC 8555, 6.5).
const BAD_NONCE: &str = "urn:ietf:params:acme:error:badNonce";

impl AcmeError {
    pub(super) fn local(error: impl ToString) -> Self {
        Self::Local(error.to_string())
    }

    pub(super) fn order_failed(problem: impl Into<String>) -> Self {
        Self::hosts_refused(problem, BTreeSet::new())
    }

    pub(super) fn hosts_refused(problem: impl Into<String>, refused: BTreeSet<String>) -> Self {
        Self::Order {
            problem: problem.into(),
            not_before: None,
            unknown_account: false,
            refused,
            temporary: false,
        }
    }

    pub(super) fn from_response(error: &Error, not_before: Option<Time>) -> Self {
        let (problem, unknown_account, refused) = match error {
            Error::Api(problem) if problem.r#type.as_deref() == Some(BAD_NONCE) => {
                return Self::Local(format_problem(problem));
            }
            Error::Api(problem) => (
                format_problem(problem),
                problem.r#type.as_deref() == Some(UNKNOWN_ACCOUNT),
                refused_hosts(problem),
            ),
            other => (with_causes(other), false, BTreeSet::new()),
        };
        Self::Order {
            problem,
            not_before,
            unknown_account,
            refused,
            temporary: http::is_temporary(error),
        }
    }

    /// Converts the error of a new order for `hosts`. Let's Encrypt lists refused hosts as
    /// subproblems only if there are several. A single refused host appears only in the message, in
    /// quotes: `Cannot issue for "shop.internal": …`.
    pub(super) fn from_new_order(
        error: &Error,
        not_before: Option<Time>,
        hosts: &BTreeSet<String>,
    ) -> Self {
        let mut result = Self::from_response(error, not_before);
        if let (Self::Order { refused, .. }, Error::Api(problem)) = (&mut result, error)
            && refused.is_empty()
            && problem.r#type.as_deref() != Some(RATE_LIMITED)
        {
            let text = problem.detail.as_deref().unwrap_or_default();
            let quoted = |host: &&String| text.contains(&format!("\"{host}\""));
            refused.extend(hosts.iter().filter(quoted).cloned());
        }
        result
    }
}

/// Returns the hosts that a problem document refuses.
fn refused_hosts(problem: &Problem) -> BTreeSet<String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_formatted_with_its_type_and_details() {
        let problem = |json: &str| format_problem(&serde_json::from_str(json).expect("a problem"));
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
        let AcmeError::Order { refused, .. } = AcmeError::from_response(&problem, None) else {
            panic!("expected an order error");
        };
        assert_eq!(refused, BTreeSet::from(["b.test".to_owned()]));
    }

    #[test]
    fn a_single_refused_host_is_found_in_the_message() {
        let hosts = ["shop.internal", "www.shop.test"].map(str::to_owned).into();
        let refused = |kind: &str| {
            let problem = serde_json::json!({
                "type": format!("urn:ietf:params:acme:error:{kind}"),
                "detail": "Cannot issue for \"shop.internal\": Domain name does not end with a valid public \
                    suffix (TLD)",
            });
            let problem = Error::Api(serde_json::from_value(problem).expect("a problem"));
            match AcmeError::from_new_order(&problem, None, &hosts) {
                AcmeError::Order { refused, .. } => refused,
                other => panic!("{other:?}"),
            }
        };
        let one = BTreeSet::from(["shop.internal".to_owned()]);
        assert_eq!(refused("rejectedIdentifier"), one);
        // A rate limit does not refuse the host.
        assert_eq!(refused("rateLimited"), BTreeSet::new());
    }

    #[test]
    fn a_bad_nonce_does_not_fail_the_order() {
        let problem: Problem =
            serde_json::from_value(serde_json::json!({ "type": BAD_NONCE })).expect("a problem");
        let result = AcmeError::from_response(&Error::Api(problem), None);
        assert_eq!(result, AcmeError::Local("badNonce".to_owned()));
    }

    #[test]
    fn an_unknown_account_is_detected() {
        for (kind, expected) in [(UNKNOWN_ACCOUNT, true), ("about:blank", false)] {
            let problem: Problem =
                serde_json::from_value(serde_json::json!({ "type": kind })).expect("a problem");
            let result = AcmeError::from_response(&Error::Api(problem), Some(Time(7)));
            let AcmeError::Order {
                unknown_account,
                not_before,
                ..
            } = result
            else {
                panic!("{result:?}");
            };
            assert_eq!((unknown_account, not_before), (expected, Some(Time(7))));
        }
    }
}
