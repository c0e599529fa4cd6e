//! Detects what this node supports, such as containers and image builds. A failed detection is
//! repeated, so that installing a missing program needs no restart.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use fleet_local::compat;
use fleet_model::{
    build::image::{BUILDER_CAPABILITY, CONTAINERS_CAPABILITY},
    cluster::network::PORT_FILTER_CAPABILITY,
    cluster::node::GPU_CAPABILITY,
    data::resource::engine::Engine,
    data::volume::{NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY, size::SIZES_CAPABILITY},
    process::assignment::PRIVILEGED_CAPABILITY,
};
use fleet_proto::internal as wire;
use tokio::sync::watch;

use super::{error::blocking, nfs, packages, runtime::ContainerSettings, volume_store};

/// The interval between detections. Each one also restores the firewall rules of containers if
/// another program has removed them.
const INTERVAL: Duration = Duration::from_secs(2);

/// Detects the capabilities now, and then regularly until all receivers are dropped. `packages`
/// lists the database engines that may run from installed system packages. `scratch` is a directory
/// for the container check.
pub(super) async fn watch(
    supervisor: &fleet_supervisor::Capabilities,
    packages: &[Engine],
    settings: ContainerSettings,
    scratch: PathBuf,
    volumes: PathBuf,
    is_loopback_only: bool,
) -> watch::Receiver<Vec<wire::Capability>> {
    let mut prober = Prober {
        static_capabilities: static_capabilities(supervisor, &settings),
        settings,
        scratch,
        volumes,
        is_loopback_only,
        containers: CachedCheck::default(),
        builder: CachedCheck::default(),
        packages: Vec::from_iter(
            packages
                .iter()
                .map(|&engine| (engine, CachedCheck::default())),
        ),
    };
    let (first, mut prober) = blocking(move || (prober.probe(), prober)).await;
    let (sender, receiver) = watch::channel(first);
    tokio::spawn(async move {
        while tokio::time::timeout(INTERVAL, sender.closed())
            .await
            .is_err()
        {
            let found;
            (found, prober) = blocking(move || (prober.probe(), prober)).await;
            if *sender.borrow() != found {
                sender.send_replace(found);
            }
        }
    });
    receiver
}

/// Returns the capabilities that do not change while the agent runs.
fn static_capabilities(
    supervisor: &fleet_supervisor::Capabilities,
    settings: &ContainerSettings,
) -> Vec<wire::Capability> {
    let privileged = match settings.allow_privileged {
        true => Ok("privileged containers and host paths are allowed".into()),
        false => Err("the setting allow_privileged is off".into()),
    };
    let mut all: Vec<_> = supervisor.features().into_iter().map(capability).collect();
    for (name, detail) in compat::WORKER_CAPABILITIES {
        all.push(capability_from_result(name, Ok(detail.to_owned())));
    }
    all.push(capability_from_result(PRIVILEGED_CAPABILITY, privileged));
    all
}

struct Prober {
    static_capabilities: Vec<wire::Capability>,
    settings: ContainerSettings,
    scratch: PathBuf,
    /// The directory that contains the volumes.
    volumes: PathBuf,
    is_loopback_only: bool,
    containers: CachedCheck,
    builder: CachedCheck,
    packages: Vec<(Engine, CachedCheck)>,
}

impl Prober {
    fn probe(&mut self) -> Vec<wire::Capability> {
        let containers = self
            .containers
            .run(|| fleet_container::probe(&self.settings.fleetd, &self.scratch));
        let mut results = vec![(CONTAINERS_CAPABILITY, containers.clone())];
        if containers.is_ok() {
            let network = fleet_container::network::maintain(&self.settings.network);
            results.push(("container network", network));
            match fleet_container::gpu::detect(&self.settings.cdi_dirs) {
                Ok(gpus) => {
                    results.extend(gpus.into_iter().map(|gpu| (GPU_CAPABILITY, Ok(gpu.name))))
                }
                Err(error) => results.push((GPU_CAPABILITY, Err(error.to_string()))),
            }
        }
        let port_filter = match self.is_loopback_only {
            true => Ok("not used, because the node listens only on loopback"),
            false => fleet_container::network::port_filter::status()
                .map(|()| "the ports of frontends are closed to other machines"),
        };
        results.extend([
            (PORT_FILTER_CAPABILITY, port_filter.map(Into::into)),
            (NFS_SERVER_CAPABILITY, nfs::server::detect(&self.volumes)),
            (NFS_CLIENT_CAPABILITY, nfs::client::detect()),
            (SIZES_CAPABILITY, volume_store::detect_sizes()),
            (BUILDER_CAPABILITY, self.builder.run(fleet_builder::detect)),
        ]);
        for (engine, check) in &mut self.packages {
            let versions = check.run(|| packages::versions(*engine));
            results.push((engine.packages_capability(), versions));
        }
        let mut all = self.static_capabilities.clone();
        for (name, result) in results {
            all.push(capability_from_result(name, result));
        }
        all
    }
}

/// The last result of a check, and when a failed one may be repeated.
#[derive(Default)]
struct CachedCheck(Option<(Result<String, String>, Instant)>);

impl CachedCheck {
    fn run(&mut self, check: impl FnOnce() -> Result<String, String>) -> Result<String, String> {
        let start = Instant::now();
        match &self.0 {
            Some((result, retry)) if result.is_ok() || start < *retry => result.clone(),
            _ => {
                let result = check();
                // Wait 200 times as long as the check took, so that a failing check uses little
                // CPU.
                let pause = (start.elapsed() * 200).min(Duration::from_secs(60));
                self.0 = Some((result.clone(), start + pause));
                result
            }
        }
    }
}

/// `Ok` describes an available capability, which is reported as `Enforced`. `Err` explains why it
/// is absent.
fn capability_from_result(name: &'static str, result: Result<String, String>) -> wire::Capability {
    let (verdict, detail) = match result {
        Ok(detail) => (fleet_supervisor::Verdict::Enforced, detail),
        Err(reason) => (fleet_supervisor::Verdict::Absent, reason),
    };
    capability(fleet_supervisor::Feature {
        name,
        verdict,
        detail,
    })
}

fn capability(feature: fleet_supervisor::Feature) -> wire::Capability {
    let verdict = match feature.verdict {
        fleet_supervisor::Verdict::Enforced => wire::capability::Verdict::Enforced,
        fleet_supervisor::Verdict::Advisory => wire::capability::Verdict::Advisory,
        fleet_supervisor::Verdict::Absent => wire::capability::Verdict::Absent,
    };
    let name = feature.name.to_owned();
    wire::Capability {
        name,
        verdict: verdict.into(),
        sentence: feature.detail,
    }
}
