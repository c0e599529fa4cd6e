//! Selects the process for `exec`, `cp`, `proxy`, `attach` and SSH (docs/reference/exec.md).

use std::{collections::BTreeSet, net::SocketAddr};

use crate::{
    Rejection, State,
    cluster::node::Lease,
    data::resource::{self, Resource},
    ids::{EnvironmentKey, FrontendId, NodeId},
    process::frontend::{Desired, Frontend, Phase},
    process::job::Job,
    rejection::Code,
    rules::reference,
};

/// The service that is preferred when the user names none.
const DEFAULT_SERVICE: &str = "admin";

/// A frontend, a job or the process of a resource. All three have a [`FrontendId`].
#[derive(Clone, Copy, Debug)]
pub enum Process<'a> {
    Frontend(&'a Frontend),
    Job(&'a Job),
    Resource(&'a Resource, &'a resource::Process),
}

impl<'a> Process<'a> {
    /// # Errors
    /// If it no longer exists.
    pub fn by_id(state: &'a State, id: FrontendId) -> Result<Self, Rejection> {
        let frontend = state.frontends.get(&id).map(Self::Frontend);
        let process = frontend.or_else(|| state.jobs.get(id).map(Self::Job));
        let resource = || {
            state
                .resource_process(id)
                .map(|(r, p)| Self::Resource(r, p))
        };
        process.or_else(resource).ok_or_else(|| {
            Rejection::new(Code::UnknownService, format!("frontend {id} has stopped"))
        })
    }

    /// Finds a process by its name in `ps`.
    #[must_use]
    pub fn by_name(state: &'a State, name: &str) -> Option<Self> {
        let id = FrontendId(name.rsplit('-').next()?.parse().ok()?);
        let process = Self::by_id(state, id).ok()?;
        (process.name() == name).then_some(process)
    }

    /// Like [`Self::by_name`], and also accepts the host name of a resource.
    fn by_name_in(state: &'a State, key: &'a EnvironmentKey, name: &str) -> Option<Self> {
        let mut resources = state.visible_resources(key);
        match resources.find(|resource| resource.service_name() == name) {
            Some(resource) => Some(Self::Resource(resource, resource.primary.process.as_ref()?)),
            None => Self::by_name(state, name),
        }
    }

    #[must_use]
    pub fn id(self) -> FrontendId {
        match self {
            Self::Frontend(frontend) => frontend.id,
            Self::Job(job) => job.id,
            Self::Resource(_, process) => process.id,
        }
    }

    #[must_use]
    pub fn name(self) -> String {
        match self {
            Self::Frontend(frontend) => frontend.name(),
            Self::Job(job) => job.name(),
            Self::Resource(resource, process) => resource.name_of(process),
        }
    }

    #[must_use]
    pub fn environment(self) -> &'a EnvironmentKey {
        match self {
            Self::Frontend(frontend) => &frontend.loaded.environment,
            Self::Job(job) => &job.spec.environment,
            Self::Resource(resource, _) => &resource.key.environment,
        }
    }

    /// The node on which it runs.
    ///
    /// # Errors
    /// [`Code::NotReady`] if it has not started, and another code if it has ended.
    pub fn node(self) -> Result<NodeId, Rejection> {
        let name = self.name();
        let status = match self {
            Self::Frontend(frontend) if is_running(frontend) => return Ok(frontend.node),
            Self::Frontend(frontend) if !frontend.is_live() => frontend.observed.phase.to_string(),
            Self::Job(Job { end: Some(end), .. }) => end.to_string(),
            Self::Job(Job {
                pid: Some(_),
                node: Some(node),
                ..
            }) => return Ok(*node),
            Self::Resource(_, process) if process.observed.pid.is_some() => return Ok(process.node),
            _ => {
                return Err(Rejection::new(
                    Code::NotReady,
                    format!("{name} has not started yet"),
                ));
            }
        };
        let message = format!("{name} is no longer running: {status}");
        let hint = format!("see its output: fleet logs {name}");
        Err(Rejection::new(Code::UnknownService, message).hint(hint))
    }
}

/// Returns the environment for a request that names none: that of the app's process `name`, or
/// `default` if there is no such process or `name` is a service there. `fleet ps` lists the
/// processes of all environments, so their names must work without naming the environment.
#[must_use]
pub fn environment_for(state: &State, default: EnvironmentKey, name: &str) -> EnvironmentKey {
    match Process::by_name(state, name).map(Process::environment) {
        Some(key) if key.app == default.app && !services(state, &default).contains(name) => {
            key.clone()
        }
        _ => default,
    }
}

/// Resolves the name of a service, frontend, job or resource within one environment. A service
/// resolves to one of its frontends, and an empty name to a frontend of any service.
///
/// # Errors
/// If the name is unknown, or the service has no running frontend.
pub fn resolve<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    name: &str,
) -> Result<Process<'a>, Rejection> {
    reference::environment(state, key)?;
    if let Some(resource) = state.resource_for_service(key, name)
        && let Some(process) = &resource.primary.process
    {
        return Ok(Process::Resource(resource, process));
    }
    let services = services(state, key);
    if !name.is_empty() && !services.contains(name) {
        let process =
            Process::by_name_in(state, key, name).filter(|found| found.environment() == key);
        let kind = format!("service or process of {key}");
        return process.ok_or_else(|| {
            let unknown =
                Rejection::unknown(Code::UnknownService, &kind, name, services.iter().copied());
            match services.is_empty() {
                true => unknown.hint("no release is loaded; run: fleet deploy"),
                false => unknown,
            }
        });
    }
    let matches_request =
        |frontend: &Frontend| name.is_empty() || frontend.service.as_str() == name;
    select(state, key, matches_request).ok_or_else(|| {
        let message = match name {
            "" => format!("{key} has no running frontend"),
            _ => format!("service {name} has no running frontend in {key}"),
        };
        Rejection::new(Code::NotReady, message)
            .hint("see fleet ps, or start a new process: fleet run SERVICE COMMAND")
    })
}

/// Resolves the job to attach to.
///
/// # Errors
/// If the name is not that of a job in this environment.
pub fn resolve_job<'a>(
    state: &'a State,
    key: &EnvironmentKey,
    name: &str,
) -> Result<Process<'a>, Rejection> {
    match Process::by_name(state, name) {
        Some(job @ Process::Job(_)) if job.environment() == key => Ok(job),
        _ => Err(Rejection::new(
            Code::UnknownService,
            format!("there is no job {name:?} in {key}"),
        )
        .hint("fleet ps lists jobs; for a shell in a frontend, use fleet exec")),
    }
}

/// A forwarded TCP connection: `from` connects to `host` and `port`.
#[derive(Clone, Debug)]
pub struct Forward<'a> {
    pub from: Process<'a>,
    pub host: String,
    pub port: u16,
}

/// Resolves a forwarded connection. If `host` is a service or process, that process connects to
/// `localhost`. Otherwise the service or process `source_name` connects to `host`. If `source_name`
/// is empty and `host` is a loopback host, a frontend whose service declares `port` is preferred.
///
/// # Errors
/// As [`resolve`].
pub fn forward<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    source_name: &str,
    host: &str,
    port: u16,
) -> Result<Forward<'a>, Rejection> {
    let declares_port = |frontend: &Frontend| {
        let service = state.spec(&frontend.loaded, &frontend.service);
        let declared = service.and_then(|service| service.port.as_ref());
        declared.is_some_and(|declared| declared.number == port)
    };
    let (source_name, host) = match services(state, key).contains(host)
        || Process::by_name_in(state, key, host).is_some()
    {
        true => (host, "localhost"),
        false => (source_name, host),
    };
    let local = matches!(host, "localhost" | "127.0.0.1" | "::1");
    let by_port = select(state, key, declares_port).filter(|_| local && source_name.is_empty());
    let from = by_port.map_or_else(|| resolve(state, key, source_name), Ok)?;
    let assigned = match from {
        Process::Frontend(frontend) if local && declares_port(frontend) => {
            address_on_node(state, frontend)
        }
        Process::Resource(resource, process)
            if local && resource.definition.image.is_none() && resource.definition.port == port =>
        {
            process
                .observed
                .address
                .as_ref()
                .and_then(|a| a.parse().ok())
        }
        _ => None,
    };
    let (host, port) = assigned.map_or((host.to_owned(), port), |address| {
        (address.ip().to_string(), address.port())
    });
    Ok(Forward { from, host, port })
}

/// A frontend in the node's network listens on an assigned port instead of the manifest's.
fn address_on_node(state: &State, frontend: &Frontend) -> Option<SocketAddr> {
    if state.has_own_network(&frontend.loaded, &frontend.service) {
        return None;
    }
    frontend.observed.address.as_ref()?.parse().ok()
}

/// Selects a running frontend. The choice is stable, so that `cp` followed by `exec` reaches the
/// same frontend.
fn select<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    matches_request: impl Fn(&Frontend) -> bool,
) -> Option<Process<'a>> {
    let active = state.environments.get(key)?.active.as_ref();
    // If a release is active, frontends of releases that are only loaded are not selected.
    let serving = state.loaded_in(key).filter(|(loaded, _)| {
        active.is_none_or(|active| *active == loaded.release)
            || state.promotion_of(loaded).is_some()
    });
    let frontends = serving.flat_map(|(loaded, _)| state.frontends_of(loaded));
    let running = frontends.filter(|frontend| is_running(frontend) && matches_request(frontend));
    let best = running.min_by_key(|&frontend| {
        let node = state.nodes.get(&frontend.node);
        (
            frontend.desired != Desired::Run,
            Some(&frontend.loaded.release) != active,
            frontend.service.as_str() != DEFAULT_SERVICE,
            &frontend.service,
            node.is_none_or(|node| node.lease != Lease::Ready),
            !frontend.healthy(),
            frontend.id,
        )
    });
    best.map(Process::Frontend)
}

fn is_running(frontend: &Frontend) -> bool {
    frontend.is_live() && frontend.observed.phase >= Phase::Starting
}

fn services<'a>(state: &'a State, key: &'a EnvironmentKey) -> BTreeSet<&'a str> {
    let names = state
        .loaded_in(key)
        .flat_map(|(_, loaded)| loaded.manifest.services.keys());
    names.map(|name| name.as_str()).collect()
}
