//! `scale`, `restart` and `services`.

use fleet_proto::v1::releases_client::ReleasesClient;
use fleet_proto::v1::services_client::ServicesClient;
use fleet_proto::v1::{
    GetReleaseRequest, ListServicesRequest, ListServicesResponse, Receipt, RestartRequest,
    ScaleRequest, Service,
};

use super::receipt;
use crate::args::{ScaleArgs, ScaleTarget, ServiceVerb};
use crate::connection::request_id;
use crate::failure::{Failure, Result, fail_if_any, target_flags};
use crate::session::Session;
use crate::view::ServiceList;

const MIB: u64 = 1 << 20;

/// The maximum number of frontends that the cluster allows for one service.
const MAX_FRONTENDS: u32 = 10_000;

pub(super) async fn run(session: &mut Session, verb: ServiceVerb) -> Result {
    match verb {
        ServiceVerb::List => {
            let response = list(session).await?;
            let view = ServiceList::from(&response);
            session.console.print(&view, ServiceList::hosts_table)
        }
        ServiceVerb::Restart { service } => restart(session, Some(service)).await,
    }
}

/// Applies the given values, or prints the table if there are none.
pub(super) async fn scale(session: &mut Session, options: ScaleArgs) -> Result {
    if !options.has_changes() {
        return print_table(session, options.service.map(|service| service.name)).await;
    }
    let targets: Vec<_> = options.service.iter().chain(&options.others).collect();
    let Some(first) = targets.first() else {
        return Err(Failure::usage("which service?").hint("fleet scale SERVICE --count N"));
    };
    if first.count.is_some() && options.count.is_some() {
        return Err(Failure::usage("the count is given twice").hint("remove --count"));
    }
    let memory_bytes = match options.memory.map(|mib| mib.checked_mul(MIB)) {
        Some(None) => return Err(Failure::usage("the amount of memory is too large")),
        bytes => bytes.flatten(),
    };
    if targets.len() > 1 {
        check_counts(&list(session).await?, &targets)?;
    }
    let app = session.app().await?;
    let mut receipts = Vec::new();
    for target in &targets {
        let request = ScaleRequest {
            request_id: request_id(),
            app: app.clone(),
            environment: session.environment(),
            service: target.name.clone(),
            count: target.count.or(options.count),
            min: options.min,
            max: options.max,
            cpu_millicores: options.cpu,
            memory_bytes,
        };
        let text = format!("Scaling {}... ", target.name);
        let method = ServicesClient::scale;
        let step = receipt::start_step(session, &text, method, request, |it| it.receipt);
        receipts.extend(step.await?);
    }
    // Merge the receipts (the results of the calls). Their `wait` field names what `--wait` waits
    // for. One is enough, because each covers the whole environment.
    let receipt = receipts.into_iter().reduce(|earlier, later| Receipt {
        unchanged: earlier.unchanged && later.unchanged,
        notices: [earlier.notices, later.notices].concat(),
        wait: later.wait.or(earlier.wait),
        ..later
    });
    let names: Vec<_> = targets.iter().map(|target| target.name.as_str()).collect();
    let step = format!("Scaling {}... ", names.join(", "));
    receipt::report_step(session, receipt, &step).await
}

/// Checks all requested counts before the first change. The API scales one service per call, so a
/// later error would leave the command half applied.
fn check_counts(response: &ListServicesResponse, targets: &[&ScaleTarget]) -> Result {
    let check = |(index, target): (usize, &&ScaleTarget)| {
        let name = &target.name;
        let Service {
            min, max, agent, ..
        } = *find(response, name)?;
        let count = target.count.unwrap_or_default();
        if targets[..index].iter().any(|other| other.name == *name) {
            return Err(Failure::usage(format!("{name} is given twice")));
        }
        if agent {
            return Err(Failure::invalid(format!(
                "{name} is an agent: it runs once on every node"
            )));
        }
        if count > MAX_FRONTENDS {
            return Err(Failure::invalid(format!(
                "{name} can have at most {MAX_FRONTENDS} frontends"
            )));
        }
        // A service with min equal to max has a fixed count, and a new count changes both limits.
        if min == max || (min..=max).contains(&count) {
            return Ok(());
        }
        let message = format!("{count} frontends of {name} are outside its limits {min} to {max}");
        let (min, max) = (min.min(count), if count == 0 { 0 } else { max.max(count) });
        Err(Failure::invalid(message).hint(format!(
            "change them too: fleet scale {name}={count} --min {min} --max {max}"
        )))
    };
    let checked = targets.iter().enumerate().map(check);
    let problems: Vec<_> = checked.filter_map(Result::err).collect();
    fail_if_any(&problems)
}

pub(super) async fn restart(session: &mut Session, service: Option<String>) -> Result {
    if service.is_none() {
        confirm_restart_of_all(session).await?;
    }
    restart_confirmed(session, service).await
}

/// Asks a person before a restart of all services takes a database down.
pub(super) async fn confirm_restart_of_all(session: &mut Session) -> Result {
    if !session.may_ask() || !session.is_watched() {
        return Ok(());
    }
    let listed = list(session).await?;
    let names = services_with_data(session, &listed).await?.join(", ");
    if names.is_empty() {
        return Ok(());
    }
    session.console.warn(format!(
        "this also restarts services with data, which are down meanwhile: {names}"
    ));
    let flags = target_flags(&listed.environment, &listed.app);
    let confirmed = session.confirm("yes", "Type yes to restart all services");
    confirmed.map_err(|it| it.hint(format!("for one service: fleet restart SERVICE{flags}")))
}

/// Returns the running services that have data, and stop before their replacement starts.
async fn services_with_data(
    session: &mut Session,
    listed: &ListServicesResponse,
) -> Result<Vec<String>> {
    if listed.release_id.is_empty() {
        return Ok(Vec::new());
    }
    let request = GetReleaseRequest {
        app: listed.app.clone(),
        environment: listed.environment.clone(),
        release: listed.release_id.clone(),
        stale: false,
        reveal: Some(false),
    };
    let release = session.read(ReleasesClient::get, request).await?.release;
    let report = fleet_manifest::report("fleet.yml", &release.unwrap_or_default().manifest);
    let services = report.manifest.services.iter();
    let with_data = services
        .filter(|(_, it)| it.is_stateful() || it.singleton && !it.runtime.mounts.is_empty())
        .map(|(name, _)| name.to_string());
    // A service that has become a resource stays in the manifest, but has no frontend.
    let runs = |name: &String| find(listed, name).is_ok_and(|it| it.desired > 0);
    Ok(with_data.filter(runs).collect())
}

pub(super) async fn restart_confirmed(session: &mut Session, service: Option<String>) -> Result {
    let request = RestartRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        service: service.clone().unwrap_or_default(),
    };
    let text = match &service {
        Some(service) => format!("Restarting {service}... "),
        None => "Restarting all services... ".to_owned(),
    };
    let method = ServicesClient::restart;
    let receipt = receipt::start_step(session, &text, method, request, |it| it.receipt).await?;
    receipt::report_step(session, receipt, &text).await
}

pub(super) async fn list(session: &mut Session) -> Result<ListServicesResponse> {
    let request = ListServicesRequest {
        app: session.app().await?,
        environment: session.environment(),
        stale: session.globals.stale,
    };
    session.read(ServicesClient::list, request).await
}

/// Prints the table of all services, or of the given one.
async fn print_table(session: &mut Session, service: Option<String>) -> Result {
    let mut response = list(session).await?;
    if let Some(name) = service {
        response.services = vec![find(&response, &name)?.clone()];
    }
    let view = ServiceList::from(&response);
    session.console.print(&view, ServiceList::scale_table)
}

fn find<'a>(response: &'a ListServicesResponse, name: &str) -> Result<&'a Service> {
    let found = response
        .services
        .iter()
        .find(|service| service.name == name);
    found.ok_or_else(|| {
        let (environment, app) = (&response.environment, &response.app);
        let message = format!("no service {name} in environment {environment} of {app}");
        let names = response.services.iter().map(|service| &service.name);
        Failure::not_found("UNKNOWN_SERVICE", message).suggest(name, names)
    })
}
