//! Releases that would start on empty data, and the renames that prevent it.

use std::collections::BTreeMap;

use fleet_model::{
    Command, Rejection,
    app::rollout::Phase,
    build::image::Image,
    command::{Code, JobCommand, NewBuild, Rename, SnapshotCommand, StartEmpty},
    data::resource::{Resource, ResourceName},
    data::snapshot::{SourceKind, SourceName},
    ids::VolumeId,
    manifest::{Manifest, ResourceSpec, Run, Service, ServiceMount, Storage},
    process::assignment::MountSource,
    process::job::{JobOptions, JobSpec, Origin},
    route::link,
    rules::images::{self, BuildInput, BuildOptions},
    rules::{mounts, restores::Selection},
    state::dependencies::Dependencies,
};
use proptest::{prelude::*, sample::select};

use super::{Shop, name};
use crate::{
    common::{build_of, count, digest, manifest, prod, service},
    resources::{NoFiles, postgres, spec},
};

/// A manifest whose service `web` uses the resources `bound`.
fn with_resources(declared: &[(&str, ResourceSpec)], bound: &[&str]) -> Manifest {
    let web = count(1, |web| {
        web.resources = bound.iter().map(ToString::to_string).collect();
    });
    let entry = |(name, spec): &(&str, ResourceSpec)| (resource_name(name), spec.clone());
    Manifest {
        resources: declared.iter().map(entry).collect(),
        ..Manifest::clone(&manifest(&[("web", web)]))
    }
}

fn with_postgres(names: &[&str]) -> Manifest {
    let declared: Vec<_> = names.iter().map(|name| (*name, postgres())).collect();
    with_resources(&declared, names)
}

/// A service with these volumes and paths.
fn mounting(volumes: &[(&str, &str)]) -> Service {
    let mount = |(name, path): &(&str, &str)| ServiceMount {
        storage: Storage::Volume((*name).to_owned()),
        path: (*path).to_owned(),
        read_only: false,
    };
    count(1, |it| {
        it.runtime.mounts = volumes.iter().map(mount).collect()
    })
}

fn with_volumes(service: &str, volumes: &[(&str, &str)]) -> Manifest {
    Manifest::clone(&manifest(&[(service, mounting(volumes))]))
}

fn resource_name(name: &str) -> ResourceName {
    ResourceName::parse(name).unwrap()
}

fn running(manifest: Manifest) -> Shop {
    let mut shop = Shop::new(1);
    shop.ship(manifest).unwrap();
    shop
}

impl Shop {
    /// Creates a build whose images are already pulled, and returns its name.
    fn build_from(&mut self, manifest: Manifest) -> String {
        let input = BuildInput {
            environment: &prod(),
            manifest: &manifest,
            tree: &NoFiles,
            options: &BuildOptions::default(),
        };
        let mut selection = images::select(self.state(), &input);
        for entry in &mut selection.images {
            entry.image = Some(Image {
                id: digest(1),
                pinned: None,
                architecture: "amd64".to_owned(),
                layers: Vec::new(),
                config: "{}".into(),
                port: None,
            });
        }
        let number = 1000 + self.state().index;
        let name = format!("build{number}");
        let Command::CreateBuild(new) = build_of(&name, number) else {
            unreachable!()
        };
        self.fleet.commit(Command::CreateBuild(NewBuild {
            manifest: selection.manifest.into(),
            images: selection.images,
            environment: Some(prod().name),
            ..new
        }));
        name
    }

    fn roll_out(&mut self, command: Command) -> Result<(), Rejection> {
        self.commit(command)?;
        self.run_workers();
        self.fleet.settle();
        self.fleet.advance(90);
        let phase = self.fleet.phase();
        assert!(matches!(phase, Phase::Complete { .. }), "{phase:?}");
        Ok(())
    }

    fn ship(&mut self, manifest: Manifest) -> Result<(), Rejection> {
        let reference = Some(self.build_from(manifest));
        self.roll_out(Command::Promote {
            environment: prod(),
            reference,
            force: false,
        })
    }

    fn ship_empty(&mut self, manifest: Manifest) {
        let (reference, force) = (Some(self.build_from(manifest)), false);
        let start = StartEmpty::Promote { reference, force };
        self.roll_out(Command::StartEmpty(prod(), start)).unwrap();
    }

    fn roll_back(&mut self) -> Result<(), Rejection> {
        let (environment, reference) = (prod(), None);
        self.roll_out(Command::Rollback {
            environment,
            reference,
        })
    }

    fn rename(
        &mut self,
        kind: SourceKind,
        from: &str,
        to: &str,
        replace: bool,
    ) -> Result<(), Code> {
        let result = self.commit(Command::Rename(Rename {
            environment: prod(),
            from: SourceName::new(kind, from),
            to: to.to_owned(),
            replace,
        }));
        self.fleet.plan();
        result.map(drop).map_err(|rejection| rejection.code)
    }

    fn resource(&self, name: &str) -> &Resource {
        let found = self
            .state()
            .declared_resource(&prod(), &resource_name(name));
        found.unwrap()
    }

    /// Returns the variables and link hosts that the only loaded release gets, if it has containers.
    fn connection(&self) -> String {
        let (key, loaded) = self.state().loaded.iter().next_back().unwrap();
        let (needs, web) = (Dependencies::of_loaded(key, loaded), service("web"));
        let (state, node) = (self.state(), self.fleet.node(1));
        let mut build = state.builds[&loaded.build].clone();
        build.images[0].services.insert(web.clone());
        let variables = link::variables(state, &build, needs, &web).text;
        let group = link::LinkGroup {
            release: key.clone(),
            service: web,
            node,
            are_jobs: false,
        };

        let links = group.connections(state, &[], &build, needs).destinations;
        format!("{variables:?} {links:?}")
    }

    fn mounted(&self, service: &str) -> VolumeId {
        let frontend = &self.fleet.healthy(service)[0];
        let manifest = &self.state().loaded[&frontend.loaded].manifest;
        let (service, node) = (&frontend.service, frontend.node);
        match mounts::resolve(self.state(), &frontend.loaded, manifest, service, node)[0].source {
            MountSource::Volume(id) => id,
            ref other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_renamed_resource_is_refused_in_every_way_that_starts_a_release() {
    let mut shop = running(with_postgres(&["main"]));
    let refused = shop.ship(with_postgres(&["db"])).unwrap_err();
    assert_eq!(
        refused.message,
        "this release would start on an empty resource db instead of main, whose data would stay \
         unused"
    );
    assert_eq!(
        refused.candidates,
        ["fleet resources rename main db -e prod -a shop"]
    );
    assert!(refused.hint.unwrap().contains("--start-empty"));

    let (environment, reference) = (prod(), shop.build_from(with_postgres(&["db"])));
    let release = shop.state().environments[&prod()].newest_release.clone();
    let spec = Box::new(JobSpec {
        environment: prod(),
        service: service("web"),
        command: Run::Shell("migrate".into()),
        origin: Origin::Command {
            detached: true,
            terminal: None,
        },
        options: JobOptions::default(),
    });
    let release = release.unwrap().to_string();
    let run = Command::Job(Box::new(JobCommand::Run { spec, release }));
    for command in [
        run,
        Command::Load {
            environment,
            reference,
        },
    ] {
        assert_eq!(shop.commit(command).unwrap_err().code, Code::EmptyStart);
    }

    // The old data also counts while no release is active.
    shop.fleet.commit(Command::Deactivate {
        environment: prod(),
    });
    shop.fleet.advance(60);
    assert_eq!(
        shop.ship(with_postgres(&["db"])).unwrap_err().code,
        Code::EmptyStart
    );
    assert_eq!(shop.state().resources.len(), 1);
}

#[test]
fn a_renamed_resource_serves_the_old_release_the_new_one_and_a_rollback() {
    let mut shop = running(with_postgres(&["main"]));
    let (before, connection) = (shop.resource("main").clone(), shop.connection());
    let frontends = shop.fleet.healthy("web");
    shop.rename(SourceKind::Resource, "main", "db", false)
        .unwrap();
    shop.fleet.advance(5);
    assert_eq!(
        (shop.connection(), shop.fleet.healthy("web")),
        (connection.clone(), frontends)
    );

    shop.ship(with_postgres(&["db"])).unwrap();
    assert!(shop.connection().contains("@resource-db:5432"));
    shop.roll_back().unwrap();
    assert_eq!(shop.connection(), connection);
    let after = shop.resource("db");
    assert_eq!(
        (after.primary.volume, &after.primary.process),
        (before.primary.volume, &before.primary.process)
    );
    assert_eq!(shop.state().resources.len(), 1);
}

#[test]
fn a_changed_service_path_or_source_is_refused_until_the_volume_is_renamed() {
    for (service, volume, path) in [
        ("app", "app:/data", "/data"),
        ("web", "web:/files", "/files"),
        ("web", "media", "/data"),
    ] {
        let mut shop = running(with_volumes("web", &[("web:/data", "/data")]));
        let (id, changed) = (
            shop.mounted("web"),
            with_volumes(service, &[(volume, path)]),
        );
        let refused = shop.ship(changed.clone()).unwrap_err();
        let command = format!("fleet volumes rename web:/data {volume} -e prod -a shop");
        assert_eq!(refused.candidates, [command]);

        shop.rename(SourceKind::Volume, "web:/data", volume, false)
            .unwrap();
        shop.fleet.restart("web");
        shop.fleet.settle();
        assert_eq!(shop.mounted("web"), id);
        shop.ship(changed).unwrap();
        assert_eq!(shop.mounted(service), id);
        shop.roll_back().unwrap();
        assert_eq!((shop.mounted("web"), shop.state().volumes.len()), (id, 1));
    }
}

#[test]
fn several_volumes_are_paired_by_their_paths() {
    let mut shop = running(with_volumes(
        "web",
        &[("web:/a", "/a"), ("web:/my b", "/my b")],
    ));
    let changed = with_volumes("app", &[("app:/my b", "/my b"), ("app:/a", "/a")]);
    let expected = [
        "fleet volumes rename web:/a app:/a -e prod -a shop",
        "fleet volumes rename 'web:/my b' 'app:/my b' -e prod -a shop",
    ];
    let refused = shop.ship(changed).unwrap_err();
    assert_eq!(refused.candidates, expected);
    let commands = Vec::from_iter(refused.remedies.iter().map(ToString::to_string));
    assert_eq!(commands, expected);
}

#[test]
fn where_a_rename_cannot_help_none_is_offered() {
    let mut shop = running(with_postgres(&["main"]));
    let newer = ("new", spec("postgres", "17"));
    let both = [("main", postgres()), newer.clone()];
    for manifest in [
        with_resources(&[newer], &["new"]),
        with_resources(&both, &["new"]),
    ] {
        let refused = shop.ship(manifest).unwrap_err();
        assert_eq!(
            (refused.code, refused.candidates.len()),
            (Code::EmptyStart, 0)
        );
        assert!(refused.hint.unwrap().contains("resources export"));
    }

    let mut shop = running(with_volumes("web", &[("data", "/data")]));
    let mut agents = with_volumes("web", &[("data", "/data")]);
    agents.services.get_mut(&service("web")).unwrap().agent = true;
    let refused = shop.ship(agents).unwrap_err();
    assert_eq!(
        (refused.code, refused.candidates.len()),
        (Code::EmptyStart, 0)
    );
}

#[test]
fn changes_that_abandon_no_data_are_accepted() {
    let mut shop = running(with_postgres(&["main"]));
    // The documented way to a new major version.
    let both = [("main", postgres()), ("new", spec("postgres", "17"))];
    shop.ship(with_resources(&both, &["main"])).unwrap();
    shop.ship(with_resources(&both[1..], &["new:MAIN_URL"]))
        .unwrap();
    // A second database, while `main` has been unused since an earlier deploy.
    let second = [both[1].clone(), ("reports", postgres())];
    shop.ship(with_resources(&second, &["new", "reports"]))
        .unwrap();
    // Another kind of server, and then a cache without data under another name.
    for name in ["cache", "sessions"] {
        let declared = [(name, spec("memcached", "1.6"))];
        shop.ship(with_resources(&declared, &[name])).unwrap();
    }

    let mut shop = running(with_volumes("web", &[("a", "/a")]));
    shop.ship(with_volumes("app", &[("a", "/elsewhere"), ("b", "/b")]))
        .unwrap();
    shop.ship(with_volumes("app", &[("b", "/b")])).unwrap();
    shop.ship(with_volumes("app", &[("b", "/b"), ("c", "/c")]))
        .unwrap();
}

#[test]
fn an_accepted_empty_start_can_be_corrected_with_replace() {
    let mut shop = running(with_postgres(&["main"]));
    let old = shop.resource("main").clone();
    shop.ship_empty(with_postgres(&["db"]));
    let (empty, web) = (
        shop.resource("db").primary.volume,
        shop.fleet.healthy("web")[0].id,
    );
    shop.take_snapshot("both", None);

    let refused = shop.rename(SourceKind::Resource, "main", "db", false);
    assert_eq!(refused, Err(Code::AlreadyExists));
    shop.rename(SourceKind::Resource, "main", "db", true)
        .unwrap();
    shop.fleet.settle();
    assert_eq!(shop.resource("db").primary.volume, old.primary.volume);
    assert!(shop.connection().contains(old.password.as_str()));
    assert_ne!(shop.fleet.healthy("web")[0].id, web);
    assert!(shop.state().kept_volumes.contains_key(&empty.unwrap()));
    let parts = shop.snapshot("both").parts.iter();
    let parts: Vec<_> = parts
        .map(|it| (&*it.source.name.name, Some(it.source.volume)))
        .collect();
    assert_eq!(parts, [("db-old1", empty), ("db", old.primary.volume)]);
}

#[test]
fn snapshots_of_the_old_name_are_verified_and_restored_under_the_new_one() {
    let mut shop = running(with_postgres(&["main"]));
    shop.create("before", None).unwrap();
    shop.store_snapshots();
    shop.rename(SourceKind::Resource, "main", "db", false)
        .unwrap();
    shop.run_all_transfers();
    assert!(shop.snapshot("before").is_verified());

    let old = shop.resource("db").primary.volume;
    for snapshot in [Some(name("before")), None] {
        let selection = Selection {
            snapshot,
            ..Selection::default()
        };
        shop.request(SnapshotCommand::Restore(prod(), selection))
            .unwrap();
        assert_eq!(
            shop.rename(SourceKind::Resource, "db", "x", false),
            Err(Code::InUse)
        );
        shop.run_all_transfers();
    }
    assert_eq!(shop.state().resources.len(), 1);
    assert_ne!(shop.resource("main").primary.volume, old);
}

#[test]
fn a_former_name_gets_new_data_only_when_no_release_depends_on_it() {
    let mut shop = running(with_postgres(&["main", "logs"]));
    let main = shop.resource("main").primary.volume;
    let mut rename = |from, to, replace| shop.rename(SourceKind::Resource, from, to, replace);
    assert_eq!(rename("main", "logs", true), Err(Code::InUse));
    assert_eq!(rename("mian", "db", false), Err(Code::UnknownResource));
    assert_eq!(rename("main", "Not valid", false), Err(Code::InvalidName));
    rename("main", "archive", false).unwrap();
    rename("archive", "legacy", false).unwrap();
    assert_eq!(rename("logs", "main", false), Err(Code::InUse));

    let three = with_postgres(&["main", "logs", "legacy"]);
    assert_eq!(shop.ship(three.clone()).unwrap_err().code, Code::InUse);
    shop.ship(with_postgres(&["logs", "legacy"])).unwrap();
    shop.ship(three).unwrap();
    assert_eq!(shop.resource("legacy").primary.volume, main);
    assert_ne!(shop.resource("main").primary.volume, main);
}

/// A deploy of the volumes whose bits are set, a rollback, or a rename.
#[derive(Clone, Debug)]
enum Change {
    Deploy(u8),
    Rollback,
    Rename(&'static str, &'static str, bool),
}

const NAMES: [&str; 3] = ["a", "b", "c"];

fn change() -> impl Strategy<Value = Change> {
    let name = || select(&NAMES[..]);
    prop_oneof![
        2 => (0..8_u8).prop_map(Change::Deploy),
        1 => Just(Change::Rollback),
        3 => (name(), name(), any::<bool>()).prop_map(|(a, b, on)| Change::Rename(a, b, on)),
    ]
}

/// Returns the volume behind each name in the manifest of the running release.
fn volumes_in_use(shop: &Shop) -> BTreeMap<String, VolumeId> {
    let (_, loaded) = shop.state().loaded.iter().next_back().unwrap();
    let mounts = loaded
        .manifest
        .services
        .values()
        .flat_map(|it| &it.runtime.mounts);
    let names = mounts.map(|mount| mount.path[1..].to_owned());
    let id = |name: &str| shop.state().named_volume(&prod(), name).unwrap().id;
    names.map(|name| (name.clone(), id(&name))).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_order_of_renames_and_deploys_swaps_data_for_an_empty_volume(
        changes in proptest::collection::vec(change(), 4..12),
    ) {
        let mut shop = running(with_volumes("web", &[("a", "/a")]));
        for change in changes {
            let (before, existing) = (volumes_in_use(&shop), shop.state().volumes.clone());
            let mounts = [("a", "/a"), ("b", "/b"), ("c", "/c")];
            match change {
                Change::Deploy(bits) => {
                    let chosen = (0..3).filter(|bit| bits >> bit & 1 == 1).map(|bit| mounts[bit]);
                    drop(shop.ship(with_volumes("web", &Vec::from_iter(chosen))));
                }
                Change::Rollback => drop(shop.roll_back()),
                Change::Rename(from, to, replace) => {
                    let _ = shop.rename(SourceKind::Volume, from, to, replace);
                    shop.fleet.settle();
                    prop_assert!(replace || volumes_in_use(&shop) == before);
                }
            }
            let after = volumes_in_use(&shop);
            let has_new = after.values().any(|id| !existing.contains_key(id));
            let has_dropped = before.values().any(|id| after.values().all(|it| it != id));
            prop_assert!(!(has_new && has_dropped), "{before:?} became {after:?}");
        }
    }
}
