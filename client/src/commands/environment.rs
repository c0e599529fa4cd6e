//! The subcommands of `env` that manage environments.

mod autoscaling;
mod create;
mod release;

use fleet_proto::v1::environments_client::EnvironmentsClient;
use fleet_proto::v1::{
    DescribeEnvironmentRequest, EnvironmentDescription, EnvironmentRequest, EnvironmentResponse,
    FlushCacheRequest, ListEnvironmentsRequest, ListEnvironmentsResponse, Receipt, RequestLimit,
    RequestRate, SetRequestLimitsRequest,
};

use super::{git, log, receipt};
use crate::args::{CacheVerb, EnvironmentVerb as Verb, LimitOptions, Rate, SettingArgs};
use crate::connection::{Method, request_id};
use crate::failure::Result;
use crate::session::Session;
use crate::view::{DescriptionView, EnvironmentList};

pub(super) async fn run(session: &mut Session, verb: Verb) -> Result {
    match verb {
        Verb::List { or_describe } => list(session, or_describe).await,
        Verb::Create(options) => create::run(session, options).await,
        Verb::Describe { environment } => describe(session, environment).await,
        Verb::Destroy {
            environment,
            no_snapshot,
        } => destroy(session, environment, no_snapshot).await,
        Verb::Load {
            environment,
            release,
            start_empty,
        } => release::load(session, environment, release, start_empty).await,
        Verb::Activate {
            environment,
            release,
            now,
        } => release::activate(session, environment, release, now).await,
        Verb::Unload(options) => release::unload(session, options).await,
        Verb::Deactivate { environment } => deactivate(session, environment).await,
        Verb::Cancel { environment } => cancel(session, environment).await,
        Verb::Track(options) => git::track(session, options).await,
        Verb::Logs(options) => log::settings(session, options).await,
        Verb::Autoscaling(verb) => autoscaling::run(session, verb).await,
        Verb::Cache(verb) => flush_cache(session, verb).await,
        Verb::Setting(options) => set(session, options).await,
        Verb::Limits {
            environment,
            limits,
        } => set_limits(session, environment, limits).await,
    }
}

/// Sends a mutation of an environment and reports its result.
async fn mutate<C, Q: Clone>(
    session: &mut Session,
    method: impl Method<C, Q, EnvironmentResponse>,
    request: Q,
    message: impl FnOnce(&Receipt) -> String,
) -> Result {
    let response = session.write(method, request).await?;
    receipt::report_with(session, response.receipt, message).await
}

/// Returns a request that only names the environment.
async fn base_request(session: &mut Session, environment: String) -> Result<EnvironmentRequest> {
    Ok(EnvironmentRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment,
        no_snapshot: false,
    })
}

async fn list(session: &mut Session, or_describe: Option<String>) -> Result {
    let (app, stale) = (session.app().await?, session.globals.stale);
    let request = |page_size, page_token| ListEnvironmentsRequest {
        app: app.clone(),
        stale,
        page_size,
        page_token,
    };
    let split = |page: ListEnvironmentsResponse| (page.environments, page.next_page_token);
    let environments = session.pages(EnvironmentsClient::list, request, split, None);
    let environments = environments.await?;
    if let Some(name) = or_describe.filter(|name| environments.iter().any(|it| it.name == *name)) {
        return describe(session, name).await;
    }
    let list = EnvironmentList::new(&environments);
    session.console.print_columns(&list, EnvironmentList::text)
}

async fn describe(session: &mut Session, environment: String) -> Result {
    let view = DescriptionView::from(&description(session, environment).await?);
    session.console.print_columns(&view, DescriptionView::text)
}

async fn destroy(session: &mut Session, environment: String, no_snapshot: bool) -> Result {
    if !session.globals.no_confirm {
        let view = DescriptionView::from(&description(session, environment.clone()).await?);
        session.console.status(&view.text(true))?;
        if view.has_data() {
            session.console.status(match no_snapshot {
                true => "\nIts data gets no final snapshot.\n",
                false => "\nIts data will be saved in a final snapshot.\n",
            })?;
            if no_snapshot {
                super::kept::announce(session).await?;
            }
        }
        let prompt = "Type the name of the environment to destroy it";
        session.confirm(&environment, prompt)?;
    }
    let message = format!("Environment {environment} is now being destroyed");
    let request = EnvironmentRequest {
        no_snapshot,
        ..base_request(session, environment).await?
    };
    mutate(session, EnvironmentsClient::destroy, request, |_| message).await
}

async fn deactivate(session: &mut Session, environment: String) -> Result {
    let request = base_request(session, environment).await?;
    let message = |receipt: &_| release::message(receipt, "deactivated in");
    mutate(session, EnvironmentsClient::deactivate, request, message).await
}

async fn cancel(session: &mut Session, environment: String) -> Result {
    let message = format!("The rollout in environment {environment} is now being rolled back");
    let request = base_request(session, environment).await?;
    mutate(session, EnvironmentsClient::cancel, request, |_| message).await
}

/// Changes a setting of an environment.
async fn set(session: &mut Session, options: SettingArgs) -> Result {
    let update = options.update(base_request(session, options.environment.clone()).await?);
    let response = (update.send)(session.connection().await?).await?;
    receipt::report(session, response.receipt, &update.message).await
}

async fn flush_cache(session: &mut Session, verb: CacheVerb) -> Result {
    let CacheVerb::Flush {
        environment,
        url,
        prefix,
        tag,
    } = verb;
    let message = format!("The cache of environment {environment} is now being flushed");
    let request = FlushCacheRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment,
        urls: url,
        prefixes: prefix,
        tags: tag,
    };
    mutate(session, EnvironmentsClient::flush_cache, request, |_| {
        message
    })
    .await
}

async fn set_limits(session: &mut Session, environment: String, limits: LimitOptions) -> Result {
    let limit = |in_flight, rate: Option<Rate>| RequestLimit {
        in_flight,
        rate: rate.map(|Rate { per_second, burst }| RequestRate { per_second, burst }),
    };
    let message = format!("Changed the request limits of environment {environment}");
    let request = SetRequestLimitsRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment,
        requests: Some(limit(limits.in_flight, limits.rate)),
        // The limit for each client address; `requests` is for all clients together.
        address_requests: Some(limit(limits.address_in_flight, limits.address_rate)),
        body_bytes: limits.body,
    };
    let method = EnvironmentsClient::set_request_limits;
    mutate(session, method, request, |_| message).await
}

pub(super) async fn description(
    session: &mut Session,
    environment: String,
) -> Result<EnvironmentDescription> {
    let request = DescribeEnvironmentRequest {
        app: session.app().await?,
        environment,
        stale: session.globals.stale,
    };
    let response = session.read(EnvironmentsClient::describe, request).await?;
    Ok(response.description.unwrap_or_default())
}
