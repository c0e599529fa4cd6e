//! Lists the code and images that the users of data need on the node to which it moves or is mirrored.

use std::collections::BTreeSet;

use bytes::Bytes;
use fleet_model::{
    State, app::environment::Loaded, build::Build, build::image::Image, data::moves::Move,
    data::resource::Resource, ids::ServiceName,
};
use fleet_proto::internal::PrefetchRequest;
use fleet_wire::Wire as _;

use super::{artefact, assigned_image, code};

pub(crate) fn request(state: &State, it: &Move) -> PrefetchRequest {
    let resource = it.resource_key().and_then(|key| state.resources.get(&key));
    let services = it
        .restarted_services(state)
        .map(|(_, loaded, name)| (loaded, name));
    of_users(state, (resource, services.collect()))
}

pub(crate) fn of_users(
    state: &State,
    (resource, services): (Option<&Resource>, Vec<(&Loaded, &ServiceName)>),
) -> PrefetchRequest {
    let (mut archives, mut layers) = (BTreeSet::new(), BTreeSet::new());
    let mut add_image = |build: &Build, image: &Image| {
        let image = assigned_image(state, build, image);
        layers.extend(image.layers.iter().map(|layer| layer.encode()));
    };
    if let Some(resource) = resource {
        let build = state.builds.get(&resource.definition.build);
        match (build, resource.definition.image(state)) {
            (Some(build), Some(image)) => add_image(build, image),
            (Some(it), None) => {
                archives.insert(artefact(state, &it.digest, it.size, &it.replicas).encode());
            }
            (None, _) => {}
        }
    } else {
        for (loaded, service) in services {
            let build = state.builds.get(&loaded.build);
            let Some(build) = build.filter(|_| loaded.status.wants_frontends()) else {
                continue;
            };
            for image in build.images_of(service) {
                add_image(build, image);
            }
            if build.image_of(service).is_none() {
                archives.insert(code(state, build).encode());
            }
        }
    }
    PrefetchRequest {
        code: archives.into_iter().map(Bytes::from).collect(),
        layers: layers.into_iter().map(Bytes::from).collect(),
    }
}
