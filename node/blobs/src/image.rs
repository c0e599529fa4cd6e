//! The model's record of an image.

use fleet_images::{ConfigError, ImageConfig};
use fleet_model::build::image::Image;

use crate::digest;

/// Describes the image whose original configuration file is `json`. For a pulled image, `pinned` is
/// its reference with the digest that the tag resolved to.
pub fn image_from_config(json: &[u8], pinned: Option<String>) -> Result<Image, ConfigError> {
    let config = ImageConfig::parse(json)?;
    Ok(Image {
        id: digest::of(json),
        pinned,
        config: config.to_json().into(),
        port: config.exposed_ports.first().copied(),
        architecture: config.architecture,
        layers: config.layers,
    })
}
