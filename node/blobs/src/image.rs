//! Conversions of images and their settings that both control and worker need.

use fleet_images::{ConfigError, ImageConfig};
use fleet_model::{ids::Digest, image::Image, manifest::SecurityContext};
use fleet_proto::stored;

use crate::digest;

/// The image with this original configuration.
pub fn from_config(json: &[u8], pinned: Option<String>) -> Result<Image, ConfigError> {
    let config = ImageConfig::parse(json)?;
    Ok(Image {
        id: digest::of(json),
        pinned,
        config: config.to_json().into(),
        architecture: config.architecture,
        layers: config.layers,
    })
}

pub fn to_wire(image: &Image) -> stored::Image {
    let Image {
        id,
        pinned,
        architecture,
        layers,
        config,
    } = image;
    stored::Image {
        id: id.to_string(),
        pinned: pinned.clone(),
        architecture: architecture.clone(),
        layers: layers.iter().map(Digest::to_string).collect(),
        config: config.to_string(),
    }
}

pub fn security_to_wire(security: &SecurityContext) -> stored::SecurityContext {
    stored::SecurityContext {
        run_as_non_root: security.run_as_non_root,
        run_as_user: security.run_as_user,
        run_as_group: security.run_as_group,
        read_only_root: security.read_only_root,
        no_new_privileges: security.no_new_privileges,
        add_capabilities: security.add_capabilities.iter().cloned().collect(),
        drop_capabilities: security.drop_capabilities.iter().cloned().collect(),
        unconfined: security.unconfined,
    }
}

pub fn security_from_wire(wire: stored::SecurityContext) -> SecurityContext {
    SecurityContext {
        run_as_non_root: wire.run_as_non_root,
        run_as_user: wire.run_as_user,
        run_as_group: wire.run_as_group,
        read_only_root: wire.read_only_root,
        no_new_privileges: wire.no_new_privileges,
        add_capabilities: wire.add_capabilities.into_iter().collect(),
        drop_capabilities: wire.drop_capabilities.into_iter().collect(),
        unconfined: wire.unconfined,
    }
}
