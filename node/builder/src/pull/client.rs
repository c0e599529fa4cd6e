//! Authenticated requests to one repository of a container image registry.
//!
//! The `oci-client` crate is not used: it hides the rate limit headers and the status of the token
//! server, and reads bodies of any size.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use fleet_model::cluster::registry::{ecr_login_command, is_ecr};
use reqwest::header::{ACCEPT, RANGE, RETRY_AFTER, WWW_AUTHENTICATE};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};

use crate::error::Error;
use crate::job::is_loopback;
use crate::{Registry, log};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits for a document: a manifest, an image configuration or a token.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_DOCUMENT: usize = 4 << 20;
const RETRIES: u32 = 3;
/// A rate limit that lasts longer fails the pull at once.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);
const MEDIA_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";

pub(super) struct Client {
    http: reqwest::Client,
    registry: Registry,
    repository: String,
    origin: String,
    authorization: RefCell<Authorization>,
}

enum Authorization {
    None,
    Basic,
    Bearer(String),
}

impl Client {
    pub(super) async fn connect(registry: Registry, repository: &str) -> Result<Self, Error> {
        // This fails only if a provider is installed already.
        let _ = rustls::crypto::CryptoProvider::clone(&fleet_trust::provider()).install_default();
        let host = match registry.server.as_str() {
            "docker.io" => "registry-1.docker.io",
            other => other,
        };
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("fleet/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .https_only(!registry.insecure)
            .tls_danger_accept_invalid_certs(registry.insecure);
        if is_loopback(host) {
            builder = builder.no_proxy();
        }
        let http = builder
            .build()
            .map_err(|error| transport_error(&registry.server, &error))?;
        let mut origin = format!("https://{host}");
        if registry.insecure && http.get(format!("{origin}/v2/")).send().await.is_err() {
            origin = format!("http://{host}");
        }
        Ok(Self {
            http,
            registry,
            repository: repository.to_owned(),
            origin,
            authorization: RefCell::new(Authorization::None),
        })
    }

    pub(super) fn server(&self) -> &str {
        &self.registry.server
    }

    /// Reads a manifest or an image configuration.
    pub(super) async fn document(&self, path: &str) -> Result<Vec<u8>, Error> {
        let mut backoff = Backoff::default();
        loop {
            match async { self.body(self.get(path, 0).await?).await }.await {
                Ok(body) => return Ok(body),
                Err(error) => backoff.wait(error).await?,
            }
        }
    }

    /// Asks for the digest of a manifest with HEAD. After an error, a GET finds the cause.
    pub(super) async fn digest(&self, path: &str) -> Option<String> {
        let response = self.request(Method::HEAD, path, 0).await.ok()?;
        let digest = response.headers().get("docker-content-digest")?;
        digest.to_str().ok().map(str::to_owned)
    }

    /// Requests `path` from byte `offset`.
    pub(super) async fn get(&self, path: &str, offset: u64) -> Result<Response, Error> {
        self.request(Method::GET, path, offset).await
    }

    /// Authenticates after any 401, because tokens expire.
    async fn request(&self, method: Method, path: &str, offset: u64) -> Result<Response, Error> {
        let url = format!("{}/v2/{}/{path}", self.origin, self.repository);
        let url = Url::parse(&url).map_err(|error| self.unreachable(error))?;
        let request = || {
            let mut request = self.http.request(method.clone(), url.clone());
            request = request.header(ACCEPT, MEDIA_TYPES);
            if offset > 0 {
                request = request.header(RANGE, format!("bytes={offset}-"));
            }
            match &*self.authorization.borrow() {
                Authorization::None => request,
                Authorization::Basic => self.with_login(request),
                Authorization::Bearer(token) => request.bearer_auth(token),
            }
        };
        let mut response = self.send(request()).await?;
        // Ignore a challenge from another origin, so that the target of a redirect cannot choose
        // where the password is sent.
        if response.status() == StatusCode::UNAUTHORIZED && response.url().origin() == url.origin()
        {
            self.authorization.replace(self.authorize(&response).await?);
            response = self.send(request()).await?;
        }
        let sent_login = matches!(*self.authorization.borrow(), Authorization::Basic);
        self.check_status(response, sent_login)
    }

    async fn authorize(&self, response: &Response) -> Result<Authorization, Error> {
        let mut headers = response.headers().get_all(WWW_AUTHENTICATE).iter();
        let Some(challenge) = headers.find_map(|value| bearer_challenge(value.to_str().ok()?))
        else {
            return Ok(Authorization::Basic);
        };
        let realm = challenge.get("realm").and_then(|url| Url::parse(url).ok());
        let mut url = realm.ok_or_else(|| self.invalid("the challenge names no token server"))?;
        url.query_pairs_mut()
            .append_pair("scope", &format!("repository:{}:pull", self.repository))
            .extend_pairs(challenge.get_key_value("service"));
        let response = self.send(self.with_login(self.http.get(url))).await?;
        let body = self.body(self.check_status(response, true)?).await?;
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        ["token", "access_token"]
            .iter()
            .find_map(|key| json[key].as_str().filter(|token| !token.is_empty()))
            .map(|token| Authorization::Bearer(token.to_owned()))
            .ok_or_else(|| self.invalid("the token server returned no token"))
    }

    fn with_login(&self, request: RequestBuilder) -> RequestBuilder {
        match &self.registry.login {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        }
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, Error> {
        request
            .send()
            .await
            .map_err(|error| transport_error(self.server(), &error))
    }

    pub(super) async fn chunk(
        &self,
        response: &mut Response,
    ) -> Result<Option<bytes::Bytes>, Error> {
        response
            .chunk()
            .await
            .map_err(|error| transport_error(self.server(), &error))
    }

    async fn body(&self, mut response: Response) -> Result<Vec<u8>, Error> {
        let read = async {
            let mut body = Vec::new();
            while let Some(chunk) = self.chunk(&mut response).await? {
                body.extend_from_slice(&chunk);
                if body.len() > MAX_DOCUMENT {
                    return Err(self.invalid("a document is larger than 4 MiB"));
                }
            }
            Ok(body)
        };
        let timed = tokio::time::timeout(DOCUMENT_TIMEOUT, read).await;
        timed.map_err(|_| self.unreachable("the response timed out"))?
    }

    /// `sent_login` is whether the request carried the configured user name and password, if any.
    fn check_status(&self, response: Response, sent_login: bool) -> Result<Response, Error> {
        let server = self.server().to_owned();
        let status = response.status();
        Err(match (status.as_u16(), &self.registry.login) {
            (200 | 206, _) => return Ok(response),
            (401 | 403, Some(_)) if sent_login && is_ecr(&server) => Error::EcrLoginRefused {
                command: ecr_login_command(&server),
                server,
            },
            (401 | 403, Some((user, _))) if sent_login => Error::LoginRefused {
                server,
                user: user.clone(),
            },
            (401 | 403, _) => Error::Denied { server },
            (404, _) => Error::NotFound { server },
            (429, _) => Error::RateLimited {
                server,
                details: rate_limit_details(&response),
                retry_after: retry_after(&response),
            },
            (408 | 500.., _) => self.unreachable(format!("HTTP {status}")),
            _ => self.invalid(format!("HTTP {status}")),
        })
    }

    pub(super) fn invalid(&self, cause: impl ToString) -> Error {
        Error::InvalidResponse {
            server: self.server().to_owned(),
            cause: cause.to_string(),
        }
    }

    pub(super) fn unreachable(&self, cause: impl ToString) -> Error {
        Error::Unreachable {
            server: self.server().to_owned(),
            cause: cause.to_string(),
        }
    }
}

#[derive(Default)]
pub(super) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Waits before the next attempt. Returns `error` if it is permanent or no retries are left.
    pub(super) async fn wait(&mut self, error: Error) -> Result<(), Error> {
        match &error {
            Error::Unreachable { server, cause } if self.failures < RETRIES => {
                log(format_args!("warning: {server}: {cause}; retrying"));
                tokio::time::sleep(Duration::from_millis(200) * 3_u32.pow(self.failures)).await;
                self.failures += 1;
                Ok(())
            }
            Error::RateLimited {
                server,
                retry_after: Some(delay),
                ..
            } if self.failures < RETRIES => {
                let delay = Duration::from_secs(1 << self.failures).max(*delay);
                log(format_args!(
                    "warning: {server}: too many requests; retrying in {delay:?}"
                ));
                tokio::time::sleep(delay).await;
                self.failures += 1;
                Ok(())
            }
            _ => Err(error),
        }
    }
}

/// The shortest wait after a 429, or `None` if the limit lasts too long to wait for it.
fn retry_after(response: &Response) -> Option<Duration> {
    let headers = response.headers();
    let Some(value) = headers.get(RETRY_AFTER) else {
        // Docker Hub sends this header with its limit of pulls, which lasts for hours.
        return (!headers.contains_key("ratelimit-limit")).then_some(Duration::ZERO);
    };
    let delay = Duration::from_secs(value.to_str().ok()?.parse().ok()?);
    (delay <= MAX_RETRY_AFTER).then_some(delay)
}

/// Reports the innermost cause only. The outer ones contain the URL, which may include a signature
/// that grants access.
fn transport_error(server: &str, error: &reqwest::Error) -> Error {
    let mut inner: &(dyn std::error::Error + 'static) = error;
    loop {
        // `source` of an I/O error skips the error that it wraps.
        let wrapped = inner.downcast_ref().and_then(std::io::Error::get_ref);
        match wrapped.map(|wrapped| wrapped as _).or(inner.source()) {
            Some(next) => inner = next,
            None => break,
        }
    }
    let (server, cause) = (server.to_owned(), inner.to_string());
    if inner.is::<rustls::Error>() {
        Error::Tls { server, cause }
    } else {
        Error::Unreachable { server, cause }
    }
}

/// The parameters of `Bearer realm="...",service="..."`.
fn bearer_challenge(header: &str) -> Option<BTreeMap<String, &str>> {
    let (scheme, mut rest) = header.split_once(' ')?;
    let mut parameters = BTreeMap::new();
    while let Some((key, tail)) = rest.split_once('=') {
        let (value, tail) = match tail.trim_start().strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => tail.split_once(',').unwrap_or((tail, "")),
        };
        parameters.insert(key.trim_matches([',', ' ']).to_lowercase(), value.trim());
        rest = tail;
    }
    scheme.eq_ignore_ascii_case("bearer").then_some(parameters)
}

fn rate_limit_details(response: &Response) -> String {
    let header = |name| response.headers().get(name)?.to_str().ok();
    let limit = header("ratelimit-limit").map(|limit| match limit.split_once(";w=") {
        Some((pulls, seconds)) => format!(" ({pulls} pulls in {seconds} s)"),
        None => format!(" ({limit} pulls)"),
    });
    let retry = header("retry-after").map(|after| match after.parse::<u64>() {
        Ok(seconds) => format!(" for another {seconds} s"),
        Err(_) => format!(" until {after}"),
    });
    retry.into_iter().chain(limit).collect()
}
