//! What authorities that give certificates are answered (ACME): a page at a path that only they know
//! (RFC 8555, 8.3), or a certificate in the handshake (RFC 8737). Whichever ingress they ask, all have
//! the same answers, for those are part of the table.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use fleet_proto::internal as wire;
use fleet_trust::Identity;
use http::{Method, Uri};

/// Where authorities ask for a page. What is below it and not known goes to the app, which may have
/// ordered a certificate by itself.
const PATH: &str = "/.well-known/acme-challenge/";

/// Answers of a table.
#[derive(Debug, Default)]
pub(crate) struct AcmeChallenges {
    messages: Vec<wire::AcmeAnswer>,
    /// Proofs by token.
    http_01: HashMap<String, String>,
    /// Proofs by host.
    tls_alpn_01: HashMap<String, String>,
    /// What was shown already, by host. An authority asks from several places at once.
    certificates: Mutex<HashMap<String, Identity>>,
}

impl AcmeChallenges {
    pub(crate) fn new(messages: Vec<wire::AcmeAnswer>) -> Self {
        let (mut http_01, mut tls_alpn_01) = (HashMap::new(), HashMap::new());
        for answer in &messages {
            let proof = answer.proof.clone();
            match answer.tls_alpn {
                true => tls_alpn_01.insert(answer.host.clone(), proof),
                false => http_01.insert(answer.token.clone(), proof),
            };
        }
        Self {
            messages,
            http_01,
            tls_alpn_01,
            certificates: Mutex::default(),
        }
    }

    pub(crate) fn messages(&self) -> &[wire::AcmeAnswer] {
        &self.messages
    }

    /// The proof that is asked for by a request, if one is.
    pub(crate) fn http_response(&self, method: &Method, uri: &Uri) -> Option<&str> {
        // Nearly always there are none.
        if self.http_01.is_empty() || !matches!(*method, Method::GET | Method::HEAD) {
            return None;
        }
        let token = uri.path().strip_prefix(PATH)?;
        self.http_01.get(token).map(String::as_str)
    }

    /// The certificate that is asked for in a handshake for `host`, in the one spelling of the table.
    pub(crate) fn identity(&self, host: &str) -> Option<Identity> {
        let proof = self.tls_alpn_01.get(host)?;
        let mut certificates = self
            .certificates
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(identity) = certificates.get(host) {
            return Some(identity.clone());
        }
        let identity = Identity::acme_challenge(host, proof)
            .inspect_err(|error| tracing::warn!(%error, host, "an authority is not answered"))
            .ok()?;
        certificates.insert(host.to_owned(), identity.clone());
        Some(identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_answered_by_its_page_and_by_nothing_else() {
        let answer = |token: &str, tls_alpn| wire::AcmeAnswer {
            host: "shop.test".to_owned(),
            token: token.to_owned(),
            proof: format!("{token}.thumb"),
            tls_alpn,
        };
        let challenges = AcmeChallenges::new(vec![answer("page", false), answer("shake", true)]);
        let request = |method: Method, path: &str| {
            let uri = path.parse().expect("a target");
            challenges.http_response(&method, &uri).map(str::to_owned)
        };
        let page = Some("page.thumb".to_owned());
        let at = "/.well-known/acme-challenge/page";
        assert_eq!(request(Method::GET, at), page);
        assert_eq!(request(Method::HEAD, at), page);
        assert_eq!(request(Method::GET, &format!("http://shop.test{at}")), page);
        assert_eq!(request(Method::POST, at), None);
        for other in [
            "/.well-known/acme-challenge/shake",
            "/.well-known/acme-challenge/page/",
            "/.well-known/acme-challenge/",
            "/.well-known/acme-challenge/other",
            "/page",
        ] {
            assert_eq!(request(Method::GET, other), None, "{other}");
        }
    }
}
