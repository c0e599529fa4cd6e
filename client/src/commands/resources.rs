//! `resources`: the resources of an environment.

mod add;
mod data;
pub(super) mod database;
mod postgres;

use fleet_proto::v1::resources_client::ResourcesClient;
use fleet_proto::v1::{
    DestroyResourceRequest, GetResourceRequest, ListResourcesRequest, Resource,
    ResourceCredentials, ResourceStatus, RestartResourceRequest, RotateResourceRequest,
};

use super::rename::Subject;
use super::{exec, receipt};
use crate::args::{Forward, ProxyArgs, ResourceProxyArgs, ResourceVerb};
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::{ResourceList, ResourceView};

pub(super) async fn run(session: &mut Session, verb: ResourceVerb) -> Result {
    match verb {
        ResourceVerb::List => {
            let view = ResourceList::new(&list(session).await?);
            session.console.print_columns(&view, ResourceList::text)
        }
        ResourceVerb::Add(options) => add::run(session, options).await,
        ResourceVerb::Info { resource } => {
            let view = ResourceView::from(&get(session, resource).await?);
            session.console.print(&view, ResourceView::text)
        }
        ResourceVerb::Url { resource } => {
            let (resource, credentials) = fetch(session, resource, true).await?;
            let missing = || match resource.status() {
                ResourceStatus::Running => write_only("password", &resource),
                _ => not_running(&resource),
            };
            let url = credentials.ok_or_else(missing)?.url;
            session.console.print_field("url", &url, &url)
        }
        ResourceVerb::Console { resource } => {
            let resource = get(session, resource).await?;
            data::console(session, &resource, None).await
        }
        ResourceVerb::Export { resource, file } => {
            let resource = get(session, resource).await?;
            data::export(session, &resource, None, file).await
        }
        ResourceVerb::Import {
            resource,
            file,
            replace,
        } => {
            let resource = get(session, resource).await?;
            if replace && file.is_some() && session.may_ask() {
                session.console.status(
                    "The current data is deleted and not kept. To save it first: fleet snapshot \
                     create\n",
                )?;
                session.confirm(
                    &resource.name,
                    "Type the name of the resource to replace it",
                )?;
            }
            data::import(session, &resource, file, replace).await
        }
        ResourceVerb::Proxy(options) => proxy(session, options).await,
        ResourceVerb::Restart { resource } => restart(session, resource).await,
        ResourceVerb::Rotate { resource } => rotate(session, resource).await,
        ResourceVerb::Switchover { resource, force } => {
            postgres::switch_over(session, resource, force).await
        }
        ResourceVerb::Upgrade { resource } => postgres::upgrade(session, resource).await,
        ResourceVerb::Convert(options) => postgres::convert(session, options).await,
        ResourceVerb::Rename(names) => super::rename::run(session, Subject::Resource, names).await,
        ResourceVerb::Destroy { resource, force } => {
            if !session.globals.no_confirm {
                let found = get(session, resource.clone()).await?;
                session.console.status(&ResourceView::from(&found).text())?;
                if found.copies > 0 {
                    super::kept::announce(session).await?;
                }
                session.confirm(&resource, "Type the name of the resource to destroy it")?;
            }
            destroy(session, resource, force).await
        }
    }
}

async fn list(session: &mut Session) -> Result<Vec<Resource>> {
    let request = ListResourcesRequest {
        app: session.app().await?,
        environment: session.environment(),
        stale: session.globals.stale,
    };
    Ok(session
        .read(ResourcesClient::list, request)
        .await?
        .resources)
}

async fn get(session: &mut Session, name: String) -> Result<Resource> {
    Ok(fetch(session, name, false).await?.0)
}

async fn fetch(
    session: &mut Session,
    name: String,
    reveal: bool,
) -> Result<(Resource, Option<ResourceCredentials>)> {
    let request = GetResourceRequest {
        reveal: Some(reveal),
        app: session.app().await?,
        environment: session.environment(),
        name,
        stale: session.globals.stale,
    };
    let response = session.read(ResourcesClient::get, request).await?;
    let resource = response.resource.unwrap_or_default();
    if reveal && response.credentials.is_none() && resource.status() == ResourceStatus::External {
        return Err(write_only("URL", &resource));
    }
    Ok((resource, response.credentials))
}

fn write_only(what: &str, resource: &Resource) -> Failure {
    let message = format!(
        "the {what} of {} is in a write-only variable",
        resource.name
    );
    Failure::new(Exit::Refused, "WRITE_ONLY", message)
}

/// Returns the name of the server's process. An unhealthy server is accepted, because it may still
/// respond and its console helps to find the cause.
fn server_process(resource: &Resource) -> Result<String> {
    match resource.status() {
        ResourceStatus::Running | ResourceStatus::Unhealthy => Ok(resource.process.clone()),
        // The session wakes it.
        ResourceStatus::Asleep => Ok(service_name(resource)),
        ResourceStatus::External => Err(Failure::failed(format!(
            "resource {} is external: a variable sets its URL",
            resource.name
        ))
        .hint(format!(
            "connect your own client through: fleet resources proxy {}",
            resource.name
        ))),
        _ => Err(not_running(resource)),
    }
}

/// Unlike the name of a process, it stays valid after a restart.
fn service_name(resource: &Resource) -> String {
    format!("resource-{}", resource.name).replace('_', "-")
}

fn not_running(resource: &Resource) -> Failure {
    let Resource { name, reason, .. } = resource;
    let separator = if reason.is_empty() { "" } else { ": " };
    Failure::failed(format!("resource {name} is not running{separator}{reason}"))
        .hint(format!("fleet resources info {name}"))
}

async fn proxy(session: &mut Session, options: ResourceProxyArgs) -> Result {
    let (resource, credentials) = fetch(session, options.resource, true).await?;
    let (service, host, standard_port) = match (resource.status(), credentials) {
        (ResourceStatus::External, Some(credentials)) => (None, credentials.host, credentials.port),
        // Without a container, its port is unknown until it runs.
        (ResourceStatus::Asleep, _) if resource.image.is_empty() => {
            return Err(not_running(&resource).hint("open the preview first, which wakes it"));
        }
        _ => {
            server_process(&resource)?;
            (
                Some(service_name(&resource)),
                "localhost".to_owned(),
                resource.port,
            )
        }
    };
    let Ok(standard_port @ 1..) = u16::try_from(standard_port) else {
        let message = format!("the URL of resource {} has no port", resource.name);
        return Err(Failure::failed(message).hint("fleet proxy HOST:PORT"));
    };
    // Without a container, the server listens on the port in `resource.address`, not on the
    // standard port.
    let node_address = resource
        .address
        .rsplit_once(':')
        .filter(|_| resource.image.is_empty());
    let port = node_address
        .and_then(|(_, port)| port.parse().ok())
        .unwrap_or(standard_port);
    let local_port = options.port.unwrap_or(standard_port);
    let options = ProxyArgs {
        forwards: vec![Forward {
            local_port,
            host,
            port,
        }],
        service,
        address: options.address,
    };
    exec::proxy::run(session, options).await
}

async fn restart(session: &mut Session, name: String) -> Result {
    let step = format!("Restarting {name}... ");
    let request = RestartResourceRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name,
    };
    let method = ResourcesClient::restart;
    let receipt = receipt::start_step(session, &step, method, request, |it| it.receipt).await?;
    receipt::report_step(session, receipt, &step).await
}

async fn rotate(session: &mut Session, name: String) -> Result {
    let message =
        format!("Resource {name} and the services that use it now restart with a new password");
    let request = RotateResourceRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name,
    };
    session.wait_by_default();
    let response = session.write(ResourcesClient::rotate, request).await?;
    receipt::report(session, response.receipt, &message).await
}

async fn destroy(session: &mut Session, name: String, force: bool) -> Result {
    let step = format!("Destroying {name}... ");
    let request = DestroyResourceRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name,
        force,
    };
    let response = session
        .write_step(&step, ResourcesClient::destroy, request)
        .await?;
    receipt::report_step(session, response.receipt, &step).await
}
