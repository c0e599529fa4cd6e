//! `config.json` of the OCI runtime specification.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::{
    binds::StagedMount,
    cgroups::CGROUPS,
    mounts::{Bundle, ROOTFS, SYSFS},
    privileged, security,
    user::User,
};
use crate::{IDS_PER_CONTAINER, Spec};

/// The path of the init program in the container. `/dev` is a tmpfs, so the mount point leaves no
/// trace in the image.
const INIT: &str = "/dev/init";

/// Mount point, type and options.
const FILE_SYSTEMS: [(&str, &str, &str); 5] = [
    ("/proc", "proc", "nosuid,noexec,nodev"),
    ("/dev", "tmpfs", "nosuid,mode=755,size=64m"),
    (
        "/dev/pts",
        "devpts",
        "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5",
    ),
    (
        "/dev/shm",
        "tmpfs",
        "nosuid,noexec,nodev,mode=1777,size=64m",
    ),
    ("/dev/mqueue", "mqueue", "nosuid,noexec,nodev"),
];

pub(super) fn working_dir(spec: &Spec) -> PathBuf {
    Path::new("/").join(&spec.working_dir)
}

/// Returns the configuration of a container. `volumes` has the path of each of [`Spec::volumes`] as
/// seen from outside the container. `bundle` is the OCI bundle, and `init` the node's path of a
/// program that runs as PID 1 and starts the command.
pub(super) fn container(
    spec: &Spec,
    bundle: &Bundle,
    user: &User,
    init: Option<&Path>,
    volumes: &[PathBuf],
    binds: &[StagedMount],
) -> Value {
    let mut argv = spec.argv.clone();
    let mut mounts = mounts(spec, bundle, volumes);
    // `binds::stage` has already set the flags of these mounts. They come last, so that one of them
    // can replace /dev/shm.
    mounts.extend(binds.iter().map(|it| bind(&it.target, &it.source, "rbind")));
    if let Some(init) = init {
        argv.splice(..0, [INIT.into(), "--".into()]);
        mounts.push(bind(INIT, init, "ro,nosuid,nodev"));
    }
    let namespaces: Vec<_> = ["mount", "pid", "ipc", "uts", "cgroup"]
        .into_iter()
        .chain((!spec.privileged).then_some("user"))
        .chain(spec.network.as_ref().map(|_| "network"))
        .map(|kind| json!({"type": kind}))
        .collect();
    let mut linux = isolation(spec);
    linux["namespaces"] = namespaces.into();
    if spec.network.is_some() {
        // As in Docker, every user may listen on port 80 and use ping.
        linux["sysctl"] = json!({
            "net.ipv4.ip_unprivileged_port_start": "0",
            "net.ipv4.ping_group_range": format!("0 {}", IDS_PER_CONTAINER - 1),
        });
    }
    json!({
        "ociVersion": "1.0.2",
        "root": {"path": ROOTFS, "readonly": spec.security.read_only_root},
        "hostname": spec.hostname,
        "process": process(spec, user, &argv),
        "mounts": mounts,
        "linux": linux,
        "hooks": hooks(spec),
    })
}

/// Returns the members of `linux` that separate the container from the node.
fn isolation(spec: &Spec) -> Value {
    if spec.privileged {
        return json!({"devices": privileged::devices(Path::new("/dev"))});
    }
    let ids = json!([{"containerID": 0, "hostID": spec.first_id, "size": IDS_PER_CONTAINER}]);
    let mut linux = json!({
        "uidMappings": ids,
        "gidMappings": ids,
        "maskedPaths": security::MASKED_PATHS,
        "readonlyPaths": security::READ_ONLY_PATHS,
    });
    if !spec.security.unconfined {
        linux["seccomp"] = security::seccomp(&spec.security);
    }
    linux
}

/// Returns the OCI hooks, grouped by the point in the lifecycle at which they run.
fn hooks(spec: &Spec) -> Value {
    let mut hooks: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for hook in &spec.hooks {
        let command = json!({"path": hook.path, "args": hook.args, "env": hook.env});
        hooks.entry(&hook.hook_name).or_default().push(command);
    }
    json!(hooks)
}

/// Returns the `process` object for the main process, or for a command that runs beside it in the
/// container, such as a health check.
pub(super) fn process(spec: &Spec, user: &User, argv: &[String]) -> Value {
    let mut env = spec.env.clone();
    env.entry("HOME".into())
        .or_insert_with(|| user.home.clone());
    let env: Vec<_> = env
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let capabilities = match spec.privileged {
        true => privileged::capabilities().collect(),
        false => security::capabilities(&spec.security),
    };
    let capabilities: Vec<_> = capabilities
        .iter()
        .map(|name| format!("CAP_{name}"))
        .collect();
    json!({
        "args": argv,
        "env": env,
        "cwd": working_dir(spec).to_string_lossy(),
        "user": {"uid": user.uid, "gid": user.gid, "additionalGids": user.groups},
        // For users other than root, exec clears all but the bounding set.
        "capabilities": {
            "bounding": capabilities,
            "permitted": capabilities,
            "effective": capabilities,
        },
        "noNewPrivileges": spec.security.no_new_privileges,
    })
}

fn mounts(spec: &Spec, bundle: &Bundle, volumes: &[PathBuf]) -> Vec<Value> {
    const READ_ONLY: &str = "ro,nosuid,noexec,nodev";
    let mut mounts = Vec::new();
    let mut etc_options = "nosuid,nodev";
    if spec.security.read_only_root {
        etc_options = READ_ONLY;
        // Each VOLUME gets its own mount, so that it stays writable under a read-only root.
        let volumes = spec.volumes.iter().zip(volumes);
        mounts.extend(volumes.map(|(target, source)| bind(target, source, "nodev")));
    }
    mounts.extend(FILE_SYSTEMS.map(|(target, kind, options)| mount(target, kind, options)));
    let sys_options = if spec.privileged {
        "nosuid,noexec,nodev"
    } else {
        READ_ONLY
    };
    mounts.push(match spec.network {
        Some(_) => mount("/sys", "sysfs", sys_options),
        None => bind("/sys", &bundle.path(SYSFS), sys_options),
    });
    mounts.push(mount(CGROUPS, "cgroup", READ_ONLY));
    for name in ["hostname", "hosts", "resolv.conf"] {
        mounts.push(bind(
            &format!("/etc/{name}"),
            &bundle.path(name),
            etc_options,
        ));
    }
    mounts
}

fn mount(target: &str, kind: &str, options: &str) -> Value {
    json!({
        "destination": Path::new("/").join(target).to_string_lossy(),
        "type": kind,
        "source": kind,
        "options": options.split(',').collect::<Vec<_>>(),
    })
}

fn bind(target: &str, source: &Path, options: &str) -> Value {
    let mut mount = mount(target, "bind", &format!("bind,{options}"));
    mount["source"] = source.to_string_lossy().into();
    mount
}
