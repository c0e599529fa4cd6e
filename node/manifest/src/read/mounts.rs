//! `volumes`, `volumeOptions`, `configMounts` and the section `configs`.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    data::volume::{SHARED_DIRECTORY, size},
    ids::ServiceName,
    manifest::{MAX_CONFIG_BYTES, MAX_MOUNTS, Service, ServiceMount, Storage, is_storage_id},
    process::assignment::Mount,
    written::FILE_VOLUMES,
};

use super::super::{
    ManifestError, Report,
    fields::Fields,
    node::{Node, Value},
    values,
};

/// The mount sources that Convox treats as paths of the node. Every other source names a volume.
const HOST_PATHS: [&str; 8] = [
    "/cgroup",
    "/proc",
    "/sys/fs/cgroup",
    "/sys/kernel/debug",
    "/var/log/audit",
    "/var/run",
    "/var/run/docker.sock",
    "/var/snap/microk8s/current/docker.sock",
];

const MAX_PATH_BYTES: usize = 255;

/// Returns the mounts of a service and of its `initContainer`, which share one list.
pub(super) fn read(service: &str, fields: &Fields<'_>, report: &mut Report) -> Vec<ServiceMount> {
    let mut entries = Vec::new();
    for node in fields.list("volumes") {
        entries.push((node, volume(service, node)));
    }
    for node in fields.list("keepFiles") {
        entries.push((node, file_volume(service, node)));
    }
    for fields in [fields, &fields.nested("initContainer")] {
        for node in fields.list("volumeOptions") {
            entries.push((node, volume_option(service, node, report)));
        }
        for node in fields.list("configMounts") {
            entries.push((node, config_mount(node)));
        }
    }
    let mut mounts = Vec::new();
    for (node, mount) in entries {
        if let Some(problem) = mount.as_ref().ok().and_then(|m| variable_clash(&mounts, m))
            && fields.get("dockerDefaults").is_none()
        {
            report.warn(|| node.error(problem));
        }
        let added = mount.and_then(|mount| add(&mut mounts, mount).map_err(|p| node.error(p)));
        report.ok_or_record(added);
        if mounts.len() > MAX_MOUNTS {
            let problem = format!("a service can have at most {MAX_MOUNTS} mounts");
            report.errors.push(node.error(problem));
            break;
        }
    }
    mounts
}

/// Reads `volumeSizes` for all services, when the mounts of each are known.
pub(super) fn read_sizes(
    top: &Fields<'_>,
    services: &mut BTreeMap<ServiceName, Service>,
    report: &mut Report,
) {
    for (name, service) in services {
        let fields = top.nested("services").nested(name.as_str());
        for (path, node) in fields.nested("volumeSizes").entries() {
            let size = volume_size(service, &path.name, node);
            if let Some((volume, bytes)) = report.ok_or_record(size) {
                let size = service.runtime.volume_sizes.entry(volume).or_default();
                *size = bytes.max(*size);
            }
        }
    }
}

/// Returns the name and the size of the volume that `service` mounts at `path`.
fn volume_size(service: &Service, path: &str, node: &Node) -> Result<(String, u64), ManifestError> {
    let path = absolute(node, path)?;
    let mount = service.runtime.mounts.iter().find(|it| it.path == path);
    let problem = match mount.map(|mount| &mount.storage) {
        Some(Storage::Volume(_)) if service.agent => "a volume of an agent, which has no size",
        Some(Storage::Volume(_)) if !matches!(node.value, Value::Text(_)) => {
            return Err(node.must_be(&path, "a size with a unit, such as 10Gi"));
        }
        Some(Storage::Volume(name)) => {
            let bytes = size::checked(bytes(node).unwrap_or(0));
            let must_be = |rule| node.must_be(&path, &format!("{rule}, such as 10Gi"));
            return Ok((name.clone(), bytes.map_err(must_be)?));
        }
        Some(Storage::Shared(_)) => "a shared volume, which has no size",
        Some(Storage::Empty { .. }) => "an emptyDir; use its sizeLimit",
        _ => "not the path of a volume of this service",
    };
    Err(node.error(format!("volumeSizes has {path}, which is {problem}")))
}

fn add(mounts: &mut Vec<ServiceMount>, mut mount: ServiceMount) -> Result<(), String> {
    // An `initContainer` refers to an `emptyDir` of its service by id, without its other options.
    let mut storages = mounts.iter().map(|other| &other.storage);
    if let Some(first) = storages.find(|other| is_same_empty_dir(other, &mount.storage)) {
        mount.storage = first.clone();
    }
    match mounts.iter_mut().find(|other| other.path == mount.path) {
        Some(other) if other.storage == mount.storage => other.read_only &= mount.read_only,
        Some(_) => return Err(format!("two different mounts have the path {}", mount.path)),
        None => mounts.push(mount),
    }
    Ok(())
}

/// Returns a warning if another path has the same `FLEET_MOUNT_` variable as `mount`. That variable
/// tells a plain process where the mount is. A clash is not an error, because a container has the
/// mount at its path and does not need the variable.
fn variable_clash(mounts: &[ServiceMount], mount: &ServiceMount) -> Option<String> {
    let variable = Mount::variable(&mount.path);
    let mut paths = mounts.iter().map(|other| &other.path);
    let other = paths.find(|path| **path != mount.path && Mount::variable(path) == variable)?;
    Some(format!(
        "{other} and {} both set {variable}, so a plain process finds only one; change one path",
        mount.path
    ))
}

fn is_same_empty_dir(a: &Storage, b: &Storage) -> bool {
    matches!((a, b), (Storage::Empty { name: a, .. }, Storage::Empty { name: b, .. }) if a == b)
}

/// An entry of `keepFiles`.
fn file_volume(service: &str, node: &Node) -> Result<ServiceMount, ManifestError> {
    let path = absolute(node, &values::text(node, "an entry of keepFiles")?)?;
    Ok(ServiceMount {
        storage: Storage::Volume(format!("{service}:{path}")),
        path: format!("{FILE_VOLUMES}{path}"),
        read_only: false,
    })
}

/// `/path`, `source:/path` or `source:/path:ro`.
fn volume(service: &str, node: &Node) -> Result<ServiceMount, ManifestError> {
    let text = values::text(node, "an entry of volumes")?;
    let (source, target, read_only) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => (None, target, false),
        [source, target] | [source, target, "rw"] => (Some(source), target, false),
        [source, target, "ro"] => (Some(source), target, true),
        _ => {
            let forms = "/path, source:/path or source:/path:ro";
            return Err(node.must_be("a volume", forms));
        }
    };
    let path = absolute(node, target)?;
    let name = match source {
        Some(source) if source.starts_with('/') => absolute(node, source)?,
        Some(source) => literal(node, source)?.to_owned(),
        None if HOST_PATHS.contains(&path.as_str()) => path.clone(),
        // A volume without a source belongs to this service alone.
        None => format!("{service}:{path}"),
    };
    let storage = match name.as_str() {
        SHARED_DIRECTORY => {
            let problem = format!("the source {name} is reserved for fleet env nfs");
            return Err(node.error(problem));
        }
        path if HOST_PATHS.contains(&path) => Storage::Host(name),
        _ => Storage::Volume(name),
    };
    Ok(ServiceMount {
        storage,
        path,
        read_only,
    })
}

fn volume_option(
    service: &str,
    node: &Node,
    report: &mut Report,
) -> Result<ServiceMount, ManifestError> {
    let [(kind, options)] = Fields::of(node).entries() else {
        let keys = "emptyDir, awsEfs and azureFiles";
        return Err(node.error(format!("an entry of volumeOptions must have one of {keys}")));
    };
    let fields = Fields::of(options);
    let id = id(options)?;
    let path = absolute(options, &fields.text("mountPath").unwrap_or_default())?;
    if let Some(handle) = fields.get("volumeHandle") {
        report.warn(|| handle.error(format!("volumeHandle is ignored: volume {id} starts empty")));
    }
    let mode = fields.text("accessMode").unwrap_or_default();
    let storage = if kind.name == "emptyDir" {
        Storage::Empty {
            name: id,
            memory: fields.get("medium").is_some(),
            size_limit: fields.get("sizeLimit").map(size_limit).transpose()?,
        }
    } else if mode.eq_ignore_ascii_case("ReadWriteOnce") {
        Storage::Volume(format!("{service}:{id}"))
    } else {
        Storage::Shared(id)
    };
    Ok(ServiceMount {
        storage,
        path,
        read_only: mode.eq_ignore_ascii_case("ReadOnlyMany"),
    })
}

fn config_mount(node: &Node) -> Result<ServiceMount, ManifestError> {
    let text = |name| Fields::of(node).text(name).unwrap_or_default();
    let path = format!("{}/{}", text("dir"), text("filename"));
    Ok(ServiceMount {
        storage: Storage::Config(id(node)?),
        path: absolute(node, &path)?,
        read_only: true,
    })
}

/// Returns the values of `configs` (the contents of files) that any service mounts. The others
/// are dropped: they have no effect, and storing any config would require a newer format of the
/// cluster's state.
pub(super) fn configs(
    top: &Fields<'_>,
    services: &BTreeMap<ServiceName, Service>,
    report: &mut Report,
) -> BTreeMap<String, String> {
    let mut configs = BTreeMap::new();
    for node in top.list("configs") {
        let Some((id, value)) = report.ok_or_record(config(node)) else {
            continue;
        };
        if configs.insert(id.clone(), value).is_some() {
            let problem = format!("config {id} is listed twice");
            report.errors.push(node.error(problem));
        }
    }
    let mounted = services.values().flat_map(Service::configs);
    let mounted = mounted.filter_map(|id| configs.remove_entry(id));
    mounted
        .filter_map(|(id, value)| Some((id, value?)))
        .collect()
}

pub(super) fn literal_configs(top: &Fields<'_>) -> BTreeSet<String> {
    let configs = top.list("configs").iter().map(Fields::of);
    configs
        .filter(|it| it.flag("literal") == Some(true))
        .filter_map(|it| it.text("id"))
        .collect()
}

fn config(node: &Node) -> Result<(String, Option<String>), ManifestError> {
    let id = id(node)?;
    let Some(value) = Fields::of(node).get("value") else {
        return Ok((id, None));
    };
    match &value.value {
        Value::Text(text) if text.len() <= MAX_CONFIG_BYTES => Ok((id, Some(text.clone()))),
        Value::Text(_) => Err(value.error(format!(
            "config {id} has more than {MAX_CONFIG_BYTES} bytes"
        ))),
        _ => Err(value.must_be("value", "a string")),
    }
}

fn id(node: &Node) -> Result<String, ManifestError> {
    let id = Fields::of(node).text("id").filter(|id| is_storage_id(id));
    id.ok_or_else(|| node.error("id must be 1 to 63 letters, digits, dashes, dots or underscores"))
}

/// Checks the source or path of a mount. Refuses `${VARIABLE}`, because the text names the volume,
/// so a change of the variable would replace the volume with an empty one.
fn literal<'a>(node: &Node, text: &'a str) -> Result<&'a str, ManifestError> {
    let problem = if values::has_variables(text) {
        "cannot contain variables".to_owned()
    } else if text.is_empty() || text.len() > MAX_PATH_BYTES || text.contains(char::is_control) {
        format!("must have 1 to {MAX_PATH_BYTES} bytes and no control characters")
    } else {
        return Ok(text);
    };
    Err(node.error(format!("the source and path of a mount {problem}")))
}

/// Returns a path without `.` and redundant slashes, so that each directory has one spelling.
pub(super) fn absolute(node: &Node, text: &str) -> Result<String, ManifestError> {
    let parts = literal(node, text)?.split('/');
    let parts: Vec<_> = parts.filter(|part| !matches!(*part, "" | ".")).collect();
    if !text.starts_with('/') || parts.is_empty() || parts.contains(&"..") {
        let rule = "must be absolute, below /, and without ..";
        return Err(node.error(format!("the path of a mount {rule}, not {text:?}")));
    }
    Ok(format!("/{}", parts.join("/")))
}

fn size_limit(node: &Node) -> Result<u64, ManifestError> {
    bytes(node)
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| node.must_be("sizeLimit", "a size such as 64Mi or 2G"))
}

/// Reads a quantity of Kubernetes.
fn bytes(node: &Node) -> Option<u64> {
    match &node.value {
        Value::Integer(bytes) => u64::try_from(*bytes).ok(),
        Value::Text(text) => crate::size::parse_quantity(text),
        _ => None,
    }
}
