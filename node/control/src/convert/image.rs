//! Images of builds, and the settings of containers.

use fleet_model::{
    image::{BuildImage, Dockerfile, Image, ImageSource},
    manifest::RuntimeOptions,
};
use fleet_proto::stored::{self, build_image::Source};

use super::{DecodeError, Stored, all, all_stored, optional, present};
use fleet_blobs::image;

impl Stored for BuildImage {
    type Wire = stored::BuildImage;

    fn to_stored(&self) -> Self::Wire {
        let source = match &self.source {
            ImageSource::Dockerfile(dockerfile) => Source::Dockerfile(dockerfile.to_stored()),
            ImageSource::Registry { reference } => Source::Reference(reference.clone()),
            ImageSource::Upload { name } => Source::Upload(name.clone()),
        };
        stored::BuildImage {
            source: Some(source),
            services: all_stored(&self.services),
            init_steps: all_stored(&self.init_steps),
            image: self.image.as_ref().map(Image::to_stored),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            source: match present(wire.source, "image.source")? {
                Source::Dockerfile(wire) => ImageSource::Dockerfile(Stored::from_stored(wire)?),
                Source::Reference(reference) => ImageSource::Registry { reference },
                Source::Upload(name) => ImageSource::Upload { name },
            },
            services: all(wire.services)?,
            init_steps: all(wire.init_steps)?,
            image: optional(wire.image)?,
        })
    }
}

impl Stored for Dockerfile {
    type Wire = stored::Dockerfile;

    fn to_stored(&self) -> Self::Wire {
        stored::Dockerfile {
            context: self.context.clone(),
            file: self.file.clone(),
            args: self.args.clone(),
            secrets: self.secrets.iter().cloned().collect(),
            environment: self.environment.to_stored(),
            target: self.target.clone(),
            no_cache: self.no_cache,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            context: wire.context,
            file: wire.file,
            args: wire.args,
            secrets: wire.secrets.into_iter().collect(),
            environment: Stored::from_stored(wire.environment)?,
            target: wire.target,
            no_cache: wire.no_cache,
        })
    }
}

impl Stored for Image {
    type Wire = stored::Image;

    fn to_stored(&self) -> Self::Wire {
        image::to_wire(self)
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            id: Stored::from_stored(wire.id)?,
            pinned: wire.pinned,
            architecture: wire.architecture,
            layers: all(wire.layers)?,
            config: wire.config.into(),
        })
    }
}

impl Stored for RuntimeOptions {
    type Wire = stored::RuntimeOptions;

    fn to_stored(&self) -> Self::Wire {
        stored::RuntimeOptions {
            directory: self.directory.clone(),
            init_image: self.init_image.clone(),
            overrides_healthcheck: self.overrides_healthcheck,
            security: Some(image::security_to_wire(&self.security)),
            security_error: self.security_error.clone(),
            streams_requests: self.streams_requests,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            directory: wire.directory,
            init_image: wire.init_image,
            overrides_healthcheck: wire.overrides_healthcheck,
            security: image::security_from_wire(present(wire.security, "runtime.security")?),
            security_error: wire.security_error,
            streams_requests: wire.streams_requests,
        })
    }
}
