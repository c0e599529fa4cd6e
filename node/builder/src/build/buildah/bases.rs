//! Makes the images that a Dockerfile names available in buildah's storage.

use std::fs;

use oci_spec::distribution::Reference;
use serde_json::{Value, json};

use super::storage::Storage;
use crate::build::inputs::{Inputs, LOGINS_FILE};
use crate::build::process;
use crate::error::{Error, WithPath as _};
use crate::{output, pull, sha256};

#[derive(Clone)]
pub(super) struct Base {
    /// The id of an image with the same files, but without volumes and `ONBUILD` triggers.
    pub id: String,
    /// The `config` object of the original image.
    pub config: Value,
}

pub(super) fn load(inputs: &Inputs, storage: &Storage, name: &str) -> Result<Base, Error> {
    // A short name would also match a stored image of another registry.
    let reference: Reference = name.parse()?;
    let repository = format!("{}/{}", reference.registry(), reference.repository());
    let name = &match reference.digest() {
        Some(digest) => format!("{repository}@{digest}"),
        None => format!("{repository}:{}", reference.tag().unwrap_or("latest")),
    };
    let inspect = |name: &str| {
        storage.capture(&[
            "inspect",
            "--type=image",
            "--format={{.FromImageID}} {{.Config}}",
            name,
        ])
    };
    let stored = (!inputs.spec.no_cache)
        .then(|| inspect(name).ok())
        .flatten();
    let description = match stored {
        Some(description) => description,
        None => inspect(&download(inputs, storage, name)?)?,
    };
    let (id, json) = description.split_once(' ').unwrap_or_default();
    let mut image: Value = serde_json::from_str(json).with_path(name)?;
    let config = image["config"].clone();
    // buildah would run the triggers with its own rules, and before version 1.37 it discards what
    // `RUN` writes to a volume.
    let mut is_changed = false;
    for key in ["OnBuild", "Volumes"] {
        let removed = image["config"]
            .as_object_mut()
            .and_then(|config| config.remove(key));
        is_changed |=
            removed.is_some_and(|value| ![json!(null), json!([]), json!({})].contains(&value));
    }
    let id = if is_changed {
        import(inputs, storage, &image)?
    } else {
        id.to_owned()
    };
    Ok(Base { id, config })
}

/// Returns the id of the image.
fn download(inputs: &Inputs, storage: &Storage, name: &str) -> Result<String, Error> {
    let mut command = storage.command(&["pull", "--policy=always", "--authfile"]);
    command.arg(inputs.directory.join(LOGINS_FILE));
    command.arg(format!("docker://{name}"));
    let mut id = String::new();
    let outcome = process::stream("buildah", command, inputs, |line| {
        if line.len() == 64 && line.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            line.clone_into(&mut id);
        }
        None
    });
    if let Err(Error::Program { .. }) = outcome {
        // Repeat the registry request, which yields a specific error without parsing buildah's
        // message.
        pull::check(inputs.job, name)?;
    }
    outcome.map(|()| id)
}

/// Adds an image with this configuration and returns its id. The layers need no files, because the
/// storage already has them.
fn import(inputs: &Inputs, storage: &Storage, image: &Value) -> Result<String, Error> {
    let config = image.to_string();
    let id = sha256(&config);
    let descriptor = |kind: &str, hex: &str, size: usize| {
        let kind = format!("application/vnd.oci.image.{kind}");
        json!({"mediaType": kind, "digest": format!("sha256:{hex}"), "size": size})
    };
    let layers = output::parse_config(config.as_bytes())?.layers;
    let layers = layers
        .iter()
        .map(|layer| descriptor("layer.v1.tar", layer.as_str(), 0));
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptor("config.v1+json", &id, config.len()),
        "layers": Value::from_iter(layers),
    });
    let directory = inputs.directory.join(&id);
    fs::create_dir_all(&directory).with_path(&directory)?;
    inputs.add_file(&format!("{id}/{id}"), &config)?;
    inputs.add_file(&format!("{id}/manifest.json"), &manifest.to_string())?;
    storage.sandbox.own_tree(&directory)?;
    storage.capture(&["pull", "--quiet", &format!("dir:{}", directory.display())])?;
    Ok(id)
}
