//! Responses to ACME challenges: HTTP-01 (RFC 8555, 8.3) and TLS-ALPN-01 (RFC 8737).
//!
//! They are part of the route table, which every ingress receives, so the certificate authority can
//! contact any ingress.

use std::collections::HashMap;
use std::sync::Mutex;

use fleet_proto::internal as wire;
use fleet_trust::Identity;
use http::{Method, Uri};

use crate::lock;

/// Requests for unknown tokens below this path are forwarded to the app, which may run its own ACME
/// client.
const PATH: &str = "/.well-known/acme-challenge/";

#[derive(Debug, Default)]
pub(crate) struct AcmeChallenges {
    messages: Vec<wire::AcmeAnswer>,
    /// Key authorisations by token.
    http_01: HashMap<String, String>,
    /// Key authorisations by host.
    tls_alpn_01: HashMap<String, String>,
    /// The generated challenge certificates by host. They are cached because a certificate
    /// authority validates from several locations at once.
    certificates: Mutex<HashMap<String, Identity>>,
}

impl AcmeChallenges {
    pub(crate) fn new(messages: Vec<wire::AcmeAnswer>) -> Self {
        let (mut http_01, mut tls_alpn_01) = (HashMap::new(), HashMap::new());
        for answer in messages.iter().filter(|it| it.dns_name.is_empty()) {
            let key_authorisation = answer.proof.clone();
            match answer.tls_alpn {
                true => tls_alpn_01.insert(answer.host.clone(), key_authorisation),
                false => http_01.insert(answer.token.clone(), key_authorisation),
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

    /// Returns the key authorisation if the request is for a pending HTTP-01 challenge.
    pub(crate) fn http_response(&self, method: &Method, uri: &Uri) -> Option<&str> {
        // Usually no challenge is pending.
        if self.http_01.is_empty() || !matches!(*method, Method::GET | Method::HEAD) {
            return None;
        }
        let token = uri.path().strip_prefix(PATH)?;
        self.http_01.get(token).map(String::as_str)
    }

    /// Returns the TLS-ALPN-01 certificate for a normalised host.
    pub(crate) fn identity(&self, host: &str) -> Option<Identity> {
        let key_authorisation = self.tls_alpn_01.get(host)?;
        let mut certificates = lock(&self.certificates);
        if let Some(identity) = certificates.get(host) {
            return Some(identity.clone());
        }
        let identity = Identity::acme_challenge(host, key_authorisation)
            .inspect_err(|error| tracing::warn!(%error, host, "failed to create an ACME challenge certificate"))
            .ok()?;
        certificates.insert(host.to_owned(), identity.clone());
        Some(identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_challenge_path_is_answered() {
        let answer = |token: &str, tls_alpn| wire::AcmeAnswer {
            dns_name: String::new(),
            dns_value: String::new(),
            host: "shop.test".to_owned(),
            token: token.to_owned(),
            proof: format!("{token}.thumb"),
            tls_alpn,
        };
        let challenges = AcmeChallenges::new(vec![answer("page", false), answer("alpn", true)]);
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
            "/.well-known/acme-challenge/alpn",
            "/.well-known/acme-challenge/page/",
            "/.well-known/acme-challenge/",
            "/.well-known/acme-challenge/other",
            "/page",
        ] {
            assert_eq!(request(Method::GET, other), None, "{other}");
        }
    }
}
