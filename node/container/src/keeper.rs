//! The keeper (`fleetd keep`) is the process that creates one container, is the parent of its PID
//! 1, and exits with its status.
//!
//! A killed keeper leaves nothing to clean up. Its mounts and the OCI runtime's state exist only in
//! its mount namespace, and the container stays in its cgroup, which the supervisor kills and
//! removes.

mod apparmor;
mod binds;
mod cgroups;
mod config;
mod console;
mod enter;
mod event_loop;
pub(crate) mod init;
mod mounts;
pub(crate) mod oci_runtime;
mod privileged;
mod program;
mod rootfs;
pub mod security;
mod user;

use std::{
    fs, io,
    os::{
        fd::{AsFd as _, BorrowedFd},
        unix::process::ExitStatusExt as _,
    },
    path::Path,
    process::ExitStatus,
};

use rustix::{
    fs::{FileType, Mode},
    process::{self, DumpableBehavior, Pid, WaitOptions},
};

pub use self::{console::Console, enter::RunningContainer, program::check_script};
use self::{mounts::Bundle, oci_runtime::OciRuntime, rootfs::Rootfs, user::User};
use crate::{
    Error, Spec,
    error::Context as _,
    log, network,
    proxy::{Links, Proxy},
    sys,
};

/// Has the id of the container's first process, in the keeper's directory.
pub(crate) const PID_FILE: &str = "container.pid";

/// The file in the container's directory that holds its raw `waitpid` status in decimal.
const STATUS_FILE: &str = "status";

/// A container that the OCI runtime has created.
struct Container<'a> {
    spec: &'a Spec,
    runtime: OciRuntime,
    bundle: Bundle,
    user: User,
    /// Its PID 1, in the keeper's pid namespace.
    pid: Pid,
    /// Whether PID 1 is an init program that runs the container's program as its child.
    has_init: bool,
}

pub(crate) fn run(spec: &Spec) -> Result<ExitStatus, Error> {
    let container = Container::create(spec)?;
    let proxies = container.connect()?;
    let status = crate::event_loop()?.block_on(event_loop::run(&container))?;
    record_status(&spec.directory, status);
    proxies.into_iter().for_each(Proxy::finish);
    Ok(status)
}

/// Creates the container and kills it without starting its program.
pub(crate) fn dry_run(spec: &Spec) -> Result<ExitStatus, Error> {
    let container = Container::create(spec)?;
    sys::kill(container.pid, libc::SIGKILL);
    process::waitpid(Some(container.pid), WaitOptions::empty())
        .context("wait for the container")?;
    Ok(ExitStatus::default())
}

/// Writes the status that [`recorded_status`] reads.
pub fn record_status(directory: &Path, status: ExitStatus) {
    // An error, such as a full disk, is ignored: the caller also exits with this status.
    let _ = fs::write(directory.join(STATUS_FILE), status.into_raw().to_string());
}

/// Returns the exit status of the container with this [directory](Spec::directory). It is needed if
/// the container exited while no supervisor was running.
#[must_use]
pub fn recorded_status(directory: &Path) -> Option<ExitStatus> {
    let text = fs::read_to_string(directory.join(STATUS_FILE)).ok()?;
    text.parse().ok().map(ExitStatus::from_raw)
}

impl<'a> Container<'a> {
    fn create(spec: &'a Spec) -> Result<Self, Error> {
        let oom_score = oom_score(process::getpid());
        configure_process().context("configure the keeper")?;
        let runtime = OciRuntime::find()?;
        let bundle = Bundle::mount(spec)?;
        let rootfs = Rootfs::open(&bundle.path(mounts::ROOTFS)).context("open the image")?;
        let user = User::resolve(spec, &rootfs)?;
        rootfs.create_directory(&config::working_dir(spec), spec.first_id)?;
        let volumes = spec
            .volumes
            .iter()
            .map(|path| rootfs.create_directory(path.as_ref(), spec.first_id));
        let volumes = volumes.collect::<Result<Vec<_>, _>>()?;
        let binds = binds::stage(spec, &user, &rootfs)?;
        program::check(spec, &rootfs, binds.iter().map(|bind| &*bind.target))?;

        bundle.write_etc("hostname", &format!("{}\n", spec.hostname))?;
        bundle.write_etc(
            "hosts",
            &(extra_hosts(spec) + &network::hosts(&spec.hostname, None, &[])),
        )?;
        bundle.write_etc("resolv.conf", &network::resolv_conf(spec.network.is_none()))?;
        let init = init::find().filter(|_| spec.init && !program::starts_init(spec, &rootfs));
        let mut config = config::container(spec, &bundle, &user, init.as_deref(), &volumes, &binds);
        config["process"]["oomScoreAdj"] = oom_score.into();
        match apparmor::profile() {
            Ok(Some(profile)) => config["process"]["apparmorProfile"] = profile.into(),
            Ok(None) => {}
            Err(error) => log(format!(
                "warning: the node's AppArmor profiles apply to this container: {error}"
            )),
        }
        let pid = runtime.create(&bundle, config, Console::from_environment())?;
        Ok(Self {
            spec,
            runtime,
            bundle,
            user,
            pid,
            has_init: init.is_some(),
        })
    }

    /// Sets up outbound and inbound traffic, and the links.
    fn connect(&self) -> Result<Vec<Proxy>, Error> {
        let Some(container_network) = &self.spec.network else {
            return Ok(Vec::new());
        };
        let pid = self.pid.as_raw_pid().cast_unsigned();
        let _ = fs::write(self.spec.directory.join(PID_FILE), pid.to_string());
        let address = network::attach(&container_network.settings, pid).inspect_err(|error| {
            log(format!(
                "warning: the container has no outbound network: {error}"
            ));
        });
        // A program that manages its network could bypass the rules of a short path, or block it.
        let capabilities = security::capabilities(&self.spec.security);
        let short_paths = address.is_ok()
            && !self.spec.privileged
            && capabilities.is_disjoint(&["NET_ADMIN", "NET_RAW", "SYS_ADMIN"].into());
        let links = container_network.links.clone().map(Links::open);
        let linked = links.as_ref().map(Links::hosts).unwrap_or_default();
        let own = [
            std::slice::from_ref(&self.spec.hostname),
            &self.spec.aliases,
        ]
        .concat();
        let hosts = network::hosts(&own.join(" "), address.ok(), &linked);
        self.bundle
            .write_etc("hosts", &(extra_hosts(self.spec) + &hosts))?;

        let mut proxies = Vec::new();
        if let Some(ports) = &container_network.ports {
            proxies.push(
                Proxy::for_ports(pid, ports, short_paths)
                    .context("forward the ports of the node")?,
            );
        }
        if let Some(links) = links {
            let proxy = Proxy::for_links(pid, links, self.bundle.path("hosts"), short_paths);
            proxies.push(proxy.context("link the container to its resources and services")?);
        }
        Ok(proxies)
    }
}

/// The processes of a container need the score of their rank, and would inherit the keeper's.
fn oom_score(pid: Pid) -> u16 {
    let text = fs::read_to_string(format!("/proc/{}/oom_score_adj", pid.as_raw_pid()));
    text.ok().and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

fn configure_process() -> io::Result<()> {
    process::set_child_subreaper(Some(process::getpid()))?;
    process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    process::umask(Mode::from(0o022));
    // Make the OOM killer choose the container's program instead of the keeper. This needs
    // CAP_SYS_RESOURCE, which root may lack.
    let _ = fs::write("/proc/self/oom_score_adj", "-999");
    allow_reopening(io::stdout().as_fd())?;
    allow_reopening(io::stderr().as_fd())
}

/// Lets every user of the container open `/dev/stdout` and `/dev/stderr`. The supervisor's FIFOs
/// are in a directory that only root can enter.
fn allow_reopening(output: BorrowedFd<'_>) -> io::Result<()> {
    if FileType::from_raw_mode(rustix::fs::fstat(output)?.st_mode) == FileType::Fifo {
        rustix::fs::fchmod(output, Mode::from(0o666))?;
    }
    Ok(())
}

fn extra_hosts(spec: &Spec) -> String {
    spec.extra_hosts
        .iter()
        .map(|(name, address)| format!("{address} {name}\n"))
        .collect()
}
