//! The links that admit a visitor to an environment.

use fleet_model::{
    State, Time, app::environment::Environment, route, status::overview::linked_service,
};
use fleet_proto::v1;
use fleet_trust::visitor::{PARAMETER, Token};
use tonic::Status;

use crate::{
    api::{Api, instant, resolve},
    auth::visitors,
    errors::{failed_precondition, invalid_field},
    outbound, urls,
};

const VISIT_LINK_SECONDS: u64 = 60;
const VISIT_SECONDS: u64 = 3_600;
const MAX_SHARE_SECONDS: u32 = 7 * 24 * 3_600;

pub(super) fn visit(
    api: &Api,
    state: &State,
    request: &v1::VisitRequest,
) -> Result<v1::AccessLink, Status> {
    let environment = resolve::existing_environment(state, &request.app, &request.environment)?;
    let url = outbound::parse(&request.url).map_err(|error| invalid_field("url", error, ""))?;
    let host = url.host_str().unwrap_or_default();
    // Anyone can send a user here, so the token must go only to this environment, on a port of the ingress.
    if !route::has_host(state, &environment.key, host) {
        return Err(invalid_field(
            "url",
            format!("{host} is not a host of {}", environment.key),
            "",
        ));
    }
    let node = &api.config().settings;
    let base = match (url.port(), url.scheme()) {
        (None, scheme @ ("http" | "https")) => format!("{scheme}://{host}"),
        (_, scheme) => urls::base(host, scheme == "https", node),
    };
    let query = url.query().map(|it| format!("?{it}")).unwrap_or_default();
    let now = api.now().0 / 1_000;
    link(
        environment,
        &format!("{base}{}{query}", url.path()),
        Token {
            expires: now + VISIT_LINK_SECONDS,
            session_ends: now + VISIT_SECONDS,
        },
    )
}

pub(super) fn share(
    api: &Api,
    state: &State,
    request: &v1::ShareRequest,
) -> Result<v1::AccessLink, Status> {
    let environment = resolve::existing_environment(state, &request.app, &request.environment)?;
    if !(1..=MAX_SHARE_SECONDS).contains(&request.seconds) {
        return Err(invalid_field(
            "seconds",
            "a link lasts from 1 second to 7 days",
            "",
        ));
    }
    let main =
        resolve::active(state, environment).and_then(|loaded| linked_service(&loaded.manifest));
    let url = main
        .and_then(|(name, it)| urls::service(state, environment, name, it, &api.config().settings));
    let url = url.ok_or_else(|| {
        failed_precondition(
            "NOTHING_ACTIVE",
            format!("{} runs no public service", environment.key),
            "deploy it first",
        )
    })?;
    let expires = api.now().0 / 1_000 + u64::from(request.seconds);
    link(
        environment,
        &url,
        Token {
            expires,
            session_ends: expires,
        },
    )
}

fn link(environment: &Environment, url: &str, token: Token) -> Result<v1::AccessLink, Status> {
    let key = visitors::key(environment).ok_or_else(|| {
        let hint = format!(
            "to require one: fleet env sign-in {} on -a {}",
            environment.key.name, environment.key.app
        );
        failed_precondition(
            "NOT_READY",
            format!("{url} is open to everyone, without a sign-in"),
            &hint,
        )
    })?;
    let (signed, separator) = (token.sign(&key), if url.contains('?') { '&' } else { '?' });
    Ok(v1::AccessLink {
        url: format!("{url}{separator}{PARAMETER}={signed}"),
        token: signed,
        expires: Some(instant(Time(token.expires * 1_000))),
    })
}
