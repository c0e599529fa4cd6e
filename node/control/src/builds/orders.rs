//! Which build steps a worker shall run, derived from the state.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    State,
    build::{Build, BuildStep},
    ids::{BuildId, EnvironmentKey, NodeId},
    image::{BuildImage, ImageSource},
    manifest::SourceStep,
};
use fleet_proto::internal::{
    BuildCommand, BuildOrder, BuildOrders, ImageOrder, image_order::Source,
};
use fleet_wire::Wire as _;

use crate::{
    Context,
    assignments::{artefact, command},
    copies, registries,
};

/// What a worker was last told. All else of an order is fixed with build and attempt, but for the
/// order of those it fetches from.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Told(Option<BTreeSet<(BuildId, u32)>>);

impl Told {
    /// Everything `node` shall run; `None` if it was told so.
    pub(crate) fn news(
        &mut self,
        context: &Context,
        state: &State,
        node: NodeId,
    ) -> Option<BuildOrders> {
        let steps: Vec<(&Build, &BuildStep)> = state
            .builds
            .values()
            .filter_map(|build| Some((build, build.pending_step()?)))
            .filter(|(_, step)| step.node == Some(node))
            .collect();
        let now = Self(Some(
            steps
                .iter()
                .map(|(build, step)| (build.id.clone(), step.attempt))
                .collect(),
        ));
        if *self == now {
            return None;
        }
        *self = now;
        let builds = steps
            .into_iter()
            .map(|(build, step)| order(context, state, build, step));
        Some(BuildOrders {
            builds: builds.collect(),
        })
    }
}

fn order(context: &Context, state: &State, build: &Build, step: &BuildStep) -> BuildOrder {
    let commands = build.manifest.source_steps().into_iter().map(one);
    let images = build.pending_images().map(|of| image(state, build, of));
    let mut order = BuildOrder {
        build_id: build.id.to_string(),
        attempt: step.attempt,
        app: build.app.to_string(),
        source: Some(artefact(state, &build.digest, build.size, &build.replicas)),
        commands: commands.collect(),
        created_unix_ms: build.created.0,
        images: images.collect(),
        ..BuildOrder::default()
    };
    if !order.images.is_empty() {
        order.registries = registries::access(context, state);
        order.known_layers = copies::available_layers(context, state)
            .iter()
            .map(ToString::to_string)
            .collect();
    }
    order
}

fn image(state: &State, build: &Build, image: &BuildImage) -> ImageOrder {
    let mut secrets = BTreeMap::new();
    let source = match &image.source {
        ImageSource::Dockerfile(dockerfile) => {
            let environment = state.environments.get(&EnvironmentKey {
                app: build.app.clone(),
                name: dockerfile.environment.clone(),
            });
            secrets.extend(dockerfile.secrets.iter().filter_map(|name| {
                let value = environment?.variables.get(name.as_str())?;
                Some((name.clone(), value.to_string()))
            }));
            Some(Source::Dockerfile(dockerfile.encode().into()))
        }
        ImageSource::Registry { reference } => Some(Source::Reference(reference.clone())),
        ImageSource::Upload { .. } => None,
    };
    ImageOrder {
        services: image.users(),
        source,
        secrets,
    }
}

fn one(step: SourceStep<'_>) -> BuildCommand {
    BuildCommand {
        service: step.service.to_string(),
        path: step.build.path.clone(),
        command: Some(command(step.command)),
        arguments: step.build.args.clone(),
    }
}
