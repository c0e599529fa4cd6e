//! Signs a CI job in with its ID token.

use std::time::Duration;

use fleet_proto::v1::{DescribeSignInRequest, ExchangeRequest, sign_in_client::SignInClient};

use crate::connection::Connection;
use crate::failure::{Failure, Result};
use crate::invocation::Invocation;

/// The cluster may have to fetch the keys of the issuer.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a token of the cluster, or `None` outside a CI job.
pub(crate) async fn sign_in(
    invocation: &Invocation,
    cluster: &Connection,
) -> Result<Option<String>> {
    let variable = |name| invocation.variable(name);
    let github =
        variable("ACTIONS_ID_TOKEN_REQUEST_URL").zip(variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN"));
    let audience = async || {
        cluster
            .read(SignInClient::describe, DescribeSignInRequest {})
            .await
            .map(|it| it.audience)
    };
    let missing = |hint: String| {
        Err(Failure::usage("this job has neither an ID token nor FLEET_TOKEN").hint(hint))
    };
    let id_token = match (variable("FLEET_ID_TOKEN"), github) {
        (Some(token), _) => token.trim().to_owned(),
        (None, Some((url, bearer))) => {
            let requested = request_from_github(url, bearer, &audience().await?).await;
            requested.map_err(|error| {
                Failure::failed(format!("cannot get an ID token from GitHub: {error:#}"))
            })?
        }
        _ if variable("GITHUB_ACTIONS").is_some() => {
            return missing(
                "add to the job: permissions: {id-token: write, contents: read}".to_owned(),
            );
        }
        _ if variable("GITLAB_CI").is_some() => {
            return missing(format!(
                "add to the job: id_tokens: {{FLEET_ID_TOKEN: {{aud: \"{}\"}}}}",
                audience().await?
            ));
        }
        _ => return Ok(None),
    };
    let cluster = cluster.with_extra_time(TIMEOUT);
    Ok(Some(
        cluster
            .read(SignInClient::exchange, ExchangeRequest { id_token })
            .await?
            .secret,
    ))
}

/// See "Methods for requesting the OIDC token" in the reference of GitHub Actions.
async fn request_from_github(url: &str, bearer: &str, audience: &str) -> anyhow::Result<String> {
    #[derive(serde::Deserialize)]
    struct Response {
        value: String,
    }
    let mut url = reqwest::Url::parse(url)?;
    url.query_pairs_mut().append_pair("audience", audience);
    let request = crate::web::client(TIMEOUT)
        .build()?
        .get(url)
        .bearer_auth(bearer);
    let body = request.send().await?.error_for_status()?.bytes().await?;
    Ok(serde_json::from_slice::<Response>(&body)?.value)
}
