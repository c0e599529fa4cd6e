//! Finds the GPUs of the node, and what a container needs to use each.
//!
//! The preferred source is the Container Device Interface (CDI), whose specifications also list the
//! libraries of the driver. Without a specification, only the device files of NVIDIA and AMD are
//! known.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use crate::{
    Bind, BindKind, Error, Spec,
    error::Context as _,
    spec::{Device, Hook},
};

/// The PCI vendor id of AMD, as sysfs shows it.
const AMD: &str = "0x1002";

#[derive(Clone, Debug)]
pub struct Gpu {
    /// Unique on the node: `nvidia.com/gpu=0` or `/dev/nvidia0`.
    pub name: String,
    own: Edits,
    /// Needed by all GPUs of the same kind.
    shared: Edits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    kind: String,
    devices: Vec<NamedEdits>,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamedEdits {
    name: String,
    container_edits: Edits,
}

/// What CDI calls container edits: the things to add to a container so that it can use a device.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Edits {
    env: Vec<String>,
    device_nodes: Vec<Device>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mount {
    host_path: PathBuf,
    container_path: String,
    #[serde(default)]
    options: Vec<String>,
}

/// Returns the GPUs of the CDI specifications in these directories, or else those in `/dev`.
pub fn detect(cdi_dirs: &[PathBuf]) -> Result<Vec<Gpu>, Error> {
    let mut gpus: Vec<Gpu> = Vec::new();
    // In CDI, a later directory takes precedence.
    for path in cdi_dirs
        .iter()
        .rev()
        .flat_map(|directory| entries(directory))
    {
        if !path
            .extension()
            .is_some_and(|end| end == "json" || end == "yaml")
        {
            continue;
        }
        for gpu in read_specification(&path)? {
            // NVIDIA lists each GPU by its index and by its UUID.
            let is_same =
                |it: &Gpu| it.name == gpu.name || it.own.device_nodes == gpu.own.device_nodes;
            if !gpus.iter().any(is_same) {
                gpus.push(gpu);
            }
        }
    }
    if gpus.is_empty() {
        gpus = from_device_files(Path::new("/"));
    }
    Ok(gpus)
}

fn read_specification(path: &Path) -> Result<Vec<Gpu>, Error> {
    let shown = path.display();
    let text = fs::read_to_string(path).context(format!("read {shown}"))?;
    // JSON is valid YAML.
    let specification: Specification = serde_saphyr::from_str(&text).map_err(|error| {
        let error = error.to_string();
        let reason = error.lines().next().unwrap_or_default();
        Error::Unsupported(format!("{shown} is not a CDI specification: {reason}"))
    })?;
    let (kind, shared) = (specification.kind, specification.container_edits);
    let devices = specification.devices.into_iter();
    let gpus = devices.filter(|device| kind.ends_with("/gpu") && device.name != "all");
    let gpu = |device: NamedEdits| Gpu {
        name: format!("{kind}={}", device.name),
        own: device.container_edits,
        shared: shared.clone(),
    };
    Ok(gpus.map(gpu).collect())
}

fn from_device_files(root: &Path) -> Vec<Gpu> {
    let edits = |paths: &[&str]| {
        let existing = paths.iter().filter(|path| root.join(path).exists());
        let device = |path| Device {
            path: format!("/{path}"),
            host_path: None,
        };
        Edits {
            device_nodes: existing.map(device).collect(),
            ..Edits::default()
        }
    };
    let numbered = |directory: &str, prefix: &'static str| {
        let names = entries(&root.join(directory)).into_iter();
        let names = names.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
        names.filter(move |name| {
            name.strip_prefix(prefix)
                .is_some_and(|n| n.parse::<u32>().is_ok())
        })
    };
    let gpu = |path: String, shared: &[&str]| Gpu {
        name: format!("/{path}"),
        own: edits(&[&path]),
        shared: edits(shared),
    };
    let is_amd = |name: &String| {
        let vendor = fs::read_to_string(root.join(format!("sys/class/drm/{name}/device/vendor")));
        root.join("dev/kfd").exists() && vendor.is_ok_and(|vendor| vendor.trim() == AMD)
    };
    let nvidia = ["dev/nvidiactl", "dev/nvidia-uvm", "dev/nvidia-uvm-tools"];
    let nvidia = numbered("dev", "nvidia").map(|name| gpu(format!("dev/{name}"), &nvidia));
    let amd = numbered("dev/dri", "renderD").filter(is_amd);
    let amd = amd.map(|name| gpu(format!("dev/dri/{name}"), &["dev/kfd"]));
    nvidia.chain(amd).collect()
}

/// Returns the sorted entries of a directory that may not exist.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

impl Gpu {
    /// Gives this GPU to a container.
    pub fn add_to(&self, spec: &mut Spec) {
        for edits in [&self.shared, &self.own] {
            let variables = edits.env.iter().filter_map(|text| text.split_once('='));
            spec.env
                .extend(variables.map(|(name, value)| (name.into(), value.into())));
            add_new(&mut spec.devices, edits.device_nodes.iter().cloned());
            add_new(&mut spec.hooks, edits.hooks.iter().cloned());
            let binds = edits.mounts.iter().map(|mount| Bind {
                fill: None,
                source: mount.host_path.clone(),
                target: mount.container_path.clone(),
                kind: BindKind::Host,
                read_only: mount.options.iter().any(|option| option == "ro"),
            });
            add_new(&mut spec.binds, binds);
        }
    }
}

fn add_new<T: PartialEq>(list: &mut Vec<T>, items: impl Iterator<Item = T>) {
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nvidia_and_amd_gpus_are_found_by_their_device_files() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("dev/nvidia0", ""),
            ("dev/nvidiactl", ""),
            ("dev/nvidia-modeset", ""),
            ("dev/kfd", ""),
            ("dev/dri/renderD128", ""),
            ("dev/dri/renderD129", ""),
            ("sys/class/drm/renderD128/device/vendor", "0x8086\n"),
            ("sys/class/drm/renderD129/device/vendor", "0x1002\n"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let devices = |gpu: Gpu| {
            let mut spec = Spec::default();
            gpu.add_to(&mut spec);
            Vec::from_iter(spec.devices.into_iter().map(|device| device.path))
        };
        assert_eq!(
            Vec::from_iter(from_device_files(root.path()).into_iter().map(devices)),
            [
                ["/dev/nvidiactl", "/dev/nvidia0"],
                ["/dev/kfd", "/dev/dri/renderD129"]
            ]
        );
    }
}
