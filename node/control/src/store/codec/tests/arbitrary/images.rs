//! Generates images, registry commands and container settings.

use fleet_model::{
    Command,
    build::image::{BuildImage, Dockerfile, Image, ImageSource},
    cluster::registry::Login,
    command::RegistryChange,
    ids::{Digest, ResourceName},
    manifest::{RuntimeOptions, SecurityContext},
};
use proptest::{
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
};

use super::{digest, key, service_name, text};

/// The digest and size of each image layer.
type Layers = Vec<(Digest, u64)>;

pub(super) fn with_layers() -> BoxedStrategy<(Vec<BuildImage>, Layers)> {
    let services = || btree_set(service_name(), 0..2);
    let build_image = (source(), services(), services(), option::of(image())).prop_map(
        |(source, services, init_steps, image)| BuildImage {
            source,
            services,
            resources: init_steps
                .iter()
                .map(|name| ResourceName::parse(name.as_str()).unwrap())
                .collect(),
            init_steps,
            image,
        },
    );
    let layers = any::<u64>().prop_map(|size| (0..3).map(|digit| (digest(digit), size)).collect());
    (vec(build_image, 0..2), layers).boxed()
}

pub(super) fn image() -> BoxedStrategy<Image> {
    let digest = || (0..3_u8).prop_map(digest);
    (
        digest(),
        option::of(text()),
        text(),
        vec(digest(), 0..3),
        text(),
    )
        .prop_map(|(id, pinned, architecture, layers, config)| Image {
            port: u16::try_from(layers.len()).ok().filter(|port| *port > 0),
            id,
            pinned,
            architecture,
            layers,
            config: config.into(),
        })
        .boxed()
}

fn source() -> impl Strategy<Value = ImageSource> {
    let dockerfile = (
        text(),
        text(),
        btree_map(text(), text(), 0..2),
        btree_set(text(), 0..2),
        key(),
        option::of(text()),
        any::<bool>(),
    )
        .prop_map(
            |(context, file, args, secrets, key, target, no_cache)| Dockerfile {
                context,
                file,
                args,
                secrets,
                environment: key.name,
                target,
                no_cache,
                variables: [].into(),
            },
        );
    prop_oneof![
        dockerfile.prop_map(ImageSource::Dockerfile),
        text().prop_map(|reference| ImageSource::Registry { reference }),
        text().prop_map(|name| ImageSource::Upload { name }),
    ]
}

pub(super) fn runtime() -> BoxedStrategy<RuntimeOptions> {
    let names = || btree_set(text(), 0..2);
    (
        vec(option::of(text()), 3),
        any::<[bool; 7]>(),
        any::<[Option<u32>; 2]>(),
        names(),
        names(),
        super::volumes::mounts(),
    )
        .prop_map(|(texts, flags, ids, add, drop, mounts)| RuntimeOptions {
            container: Default::default(),
            lifetime: Default::default(),
            directory: texts[0].clone(),
            init_image: texts[1].clone(),
            security_error: texts[2].clone(),
            overrides_healthcheck: flags[0],
            streams_requests: flags[5],
            cache: flags[5].then_some(flags[6]),
            mounts,
            volume_sizes: texts[1].iter().map(|it| (it.clone(), 1 << 30)).collect(),
            privileged: flags[6],
            tls: flags[4],
            entrypoint: texts[0].clone().map(|word| {
                fleet_model::manifest::Run::Argv(
                    word.split_whitespace().map(String::from).collect(),
                )
            }),
            security: SecurityContext {
                run_as_non_root: flags[1],
                read_only_root: flags[2],
                no_new_privileges: flags[3],
                unconfined: flags[4],
                run_as_user: ids[0],
                run_as_group: ids[1],
                add_capabilities: add,
                drop_capabilities: drop,
            },
        })
        .boxed()
}

pub(super) fn registry_command() -> BoxedStrategy<Command> {
    let login = (text(), any::<[u8; 3]>()).prop_map(|(username, sealed)| Login {
        username,
        sealed_password: sealed.into(),
    });
    let change = (
        "[ab]",
        option::of(login),
        vec("[cd]", 0..2),
        any::<Option<bool>>(),
    )
        .prop_map(|(server, login, mirrors, insecure)| RegistryChange {
            server,
            login,
            mirrors,
            insecure,
        });
    prop_oneof![
        change.prop_map(Command::SetRegistry),
        "[ab]".prop_map(|server| Command::RemoveRegistry { server }),
    ]
    .boxed()
}
