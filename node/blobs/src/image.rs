//! Describes an image from its configuration file.

use fleet_images::{ConfigError, ImageConfig};
use fleet_model::image::Image;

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
