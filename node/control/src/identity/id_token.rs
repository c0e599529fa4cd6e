//! Verifies ID tokens (OpenID Connect Core 1.0, section 3.1.3.7).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use jsonwebtoken::{Algorithm, DecodingKey, Validation, errors::ErrorKind, jwk::Jwk};
use serde::Deserialize;
use serde_json::Value;

use super::fetch;

const ALGORITHMS: [Algorithm; 4] = [
    Algorithm::RS256,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];
/// A key that an issuer has withdrawn is accepted for at most this long.
const MAX_AGE: Duration = Duration::from_secs(600);
/// Tokens with unknown keys cause one request in this time.
const MIN_AGE: Duration = Duration::from_secs(5);

/// The document of OpenID Connect Discovery 1.0, with the keys that it names.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Issuer {
    pub(crate) issuer: String,
    pub(crate) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) userinfo_endpoint: String,
    pub(super) scopes_supported: Vec<String>,
    pub(super) token_endpoint_auth_methods_supported: Vec<String>,
    jwks_uri: String,
    #[serde(skip)]
    keys: Vec<Jwk>,
}

type Cached = tokio::sync::Mutex<Option<(Instant, Result<Arc<Issuer>, String>)>>;

impl Issuer {
    /// `url` may differ from the issuer by a final slash, which is easy to get wrong.
    pub(crate) async fn discover(url: &str) -> Result<Self, String> {
        let base = url.trim_end_matches('/');
        let mut found: Self = fetch::json(fetch::get(&format!(
            "{base}/.well-known/openid-configuration"
        ))?)
        .await?;
        if found.issuer.trim_end_matches('/') != base {
            return Err(format!(
                "the issuer at {url} is named {:.200}",
                found.issuer
            ));
        }
        let set: Value = fetch::json(fetch::get(&found.jwks_uri)?).await?;
        // A set can have keys of types that fleet does not use.
        let keys = set["keys"].as_array().into_iter().flatten();
        found.keys = keys.filter_map(|key| Jwk::deserialize(key).ok()).collect();
        Ok(found)
    }

    /// Call it only with a configured issuer, because the cache has no other bound.
    pub(super) async fn cached(
        url: &str,
        is_sufficient: impl Fn(&Self) -> bool,
    ) -> Result<Arc<Self>, String> {
        static CACHE: Mutex<BTreeMap<String, Arc<Cached>>> = Mutex::new(BTreeMap::new());
        let entry = CACHE
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(url.to_owned())
            .or_default()
            .clone();
        let mut entry = entry.lock().await;
        if let Some((at, known)) = &*entry {
            let is_good = known.as_ref().is_ok_and(|it| is_sufficient(it));
            if at.elapsed() < if is_good { MAX_AGE } else { MIN_AGE } {
                return known.clone();
            }
        }
        let found = Self::discover(url).await.map(Arc::new);
        entry.insert((Instant::now(), found)).1.clone()
    }

    fn key(&self, id: Option<&String>) -> Option<&Jwk> {
        self.keys
            .iter()
            .find(|key| id.is_none() || key.common.key_id.as_ref() == id)
    }
}

/// Returns the issuer that a token claims, without verifying it.
pub(super) fn claimed_issuer(token: &str) -> Option<String> {
    let decoded = jsonwebtoken::dangerous::insecure_decode::<Value>(token).ok()?;
    decoded.claims["iss"].as_str().map(Into::into)
}

/// Returns the claims.
pub(super) async fn verify(token: &str, issuer: &str, audience: &str) -> Result<Value, String> {
    let header = jsonwebtoken::decode_header(token)
        .ok()
        .filter(|it| ALGORITHMS.contains(&it.alg));
    let header = header.ok_or("the ID token is not signed with RS256, ES256, ES384 or EdDSA")?;
    let known = Issuer::cached(issuer, |it| it.key(header.kid.as_ref()).is_some()).await?;
    let key = known
        .key(header.kid.as_ref())
        .and_then(|key| DecodingKey::from_jwk(key).ok());
    let key = key.ok_or_else(|| format!("the ID token is not signed by a key of {issuer}"))?;
    let mut rules = Validation::new(header.alg);
    rules.set_issuer(&[issuer]);
    rules.set_audience(&[audience]);
    rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    rules.validate_nbf = true;
    let decoded = jsonwebtoken::decode(token, &key, &rules);
    decoded
        .map(|it| it.claims)
        .map_err(|error| match error.kind() {
            ErrorKind::InvalidAudience => format!("claim aud of the ID token is not {audience:?}"),
            ErrorKind::ExpiredSignature => "the ID token has expired".to_owned(),
            ErrorKind::InvalidSignature => "the ID token has a wrong signature".to_owned(),
            _ => format!("the ID token is invalid: {error}"),
        })
}
