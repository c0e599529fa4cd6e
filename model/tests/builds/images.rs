//! Images: which services get one, which workers make and run it, and how layers are shared.
//!
//! An "old" build or worker is one of fleet 0.1.0.

mod counts;

use fleet_model::{
    build::image::{BUILDER_CAPABILITY, CONTAINERS_CAPABILITY, Image, ImageSource},
    cluster::node::{Capability, Facts},
    cluster::registry::{self, Login},
    command::{RegistryChange, VariableChange},
    rules::images::{self, BuildInput, BuildOptions, Selection, SourceTree},
};

use super::*;
use crate::common::build_of;

struct Files<'a>(&'a [&'a str]);

impl SourceTree for Files<'_> {
    fn is_file(&self, path: &str) -> bool {
        self.0.contains(&path)
    }

    fn is_directory(&self, path: &str) -> bool {
        self.0
            .iter()
            .any(|file| file.starts_with(&format!("{path}/")))
    }
}

impl Shop {
    /// Returns a cluster in which nodes 1 to 3 have these capabilities.
    fn with_capabilities(capabilities: [&[&str]; 3]) -> Self {
        let mut shop = Self::new();
        for (node, names) in (1..).zip(capabilities) {
            shop.set_capabilities(node, names);
        }
        shop
    }

    /// Records that a node has the capabilities in `names` and lacks the others.
    fn set_capabilities(&mut self, node: u64, names: &[&str]) {
        let capability = |name: &&str| Capability {
            name: (*name).to_owned(),
            enforced: names.contains(name),
            detail: "missing".to_owned(),
        };
        let facts = Facts {
            capabilities: ALL_CAPABILITIES.iter().map(capability).collect(),
            ..Facts::default()
        };
        self.commit(Command::RecordFacts {
            node: NodeId(node),
            facts,
        });
    }

    fn select(&self, services: &[(&str, Service)], files: &[&str]) -> Selection {
        let input = BuildInput {
            environment: &environment("shop/prod"),
            manifest: &manifest(services),
            tree: &Files(files),
            options: &BuildOptions::default(),
        };
        images::select(&self.checked.state, &input)
    }

    fn start_build(&mut self, name: &str, service: Service) {
        let services = [("web", service)];
        let Command::CreateBuild(new) = build_with_step(name, 1) else {
            unreachable!()
        };
        self.now = self.now.plus(Millis(1));
        self.commit(Command::CreateBuild(NewBuild {
            images: self.select(&services, &["Dockerfile"]).images,
            manifest: manifest(&services),
            ..new
        }));
        self.record_second_copy(1);
        self.settle();
    }

    /// Reports an image with `layers`, of which the worker has uploaded those in `uploaded`.
    fn finish_build(&mut self, name: &str, layers: &[u64], uploaded: &[u64]) {
        let image = Image {
            id: digest(99),
            pinned: None,
            architecture: "amd64".to_owned(),
            layers: layers.iter().copied().map(digest).collect(),
            config: "{}".into(),
            port: None,
        };
        self.commit(Command::ReportBuild(BuildReport {
            images: vec![image],
            layers: uploaded.iter().map(|layer| (digest(*layer), 5)).collect(),
            ..self.report(name, BuildStepResult::Images)
        }));
    }

    /// Records that node 2 also stores the source archive or layer `digest(object)`. A build waits
    /// until these have two copies.
    fn record_second_copy(&mut self, object: u64) {
        self.commit(Command::RecordCopy {
            digest: digest(object),
            node: NodeId(2),
        });
    }
}

const ALL_CAPABILITIES: &[&str] = &[CONTAINERS_CAPABILITY, BUILDER_CAPABILITY];

fn with_dockerfile(path: &str, file: &str) -> Service {
    let build = manifest::Build {
        path: path.to_owned(),
        manifest: file.to_owned(),
        ..manifest::Build::default()
    };
    Service {
        build: Some(build),
        ..web()
    }
}

fn with_image(reference: &str) -> Service {
    Service {
        image: Some(reference.to_owned()),
        ..web()
    }
}

fn problems(selection: &Selection) -> Vec<&str> {
    selection
        .problems
        .iter()
        .map(|problem| problem.message.as_str())
        .collect()
}

#[test]
fn services_with_the_same_source_share_an_image() {
    let services = [
        ("api", with_dockerfile("./api/", "../docker/api")),
        ("db", with_image("postgres:16")),
        ("job", with_dockerfile("./", "Dockerfile")),
        ("plain", with_dockerfile(".", "none")),
        ("script", with_dockerfile("api", "Dockerfile")),
        ("web", web()),
    ];
    let selection = Shop::with_capabilities([ALL_CAPABILITIES; 3])
        .select(&services, &["Dockerfile", "api/a", "docker/api"]);
    assert_eq!(problems(&selection), [""; 0]);
    let images = selection.images.iter().map(|image_entry| {
        format!(
            "{}: {}",
            image_entry.source,
            image_entry.service_labels().join(" ")
        )
    });
    assert_eq!(
        images.collect::<Vec<_>>(),
        ["docker/api: api", "postgres:16: db", "Dockerfile: job web"]
    );
}

#[test]
fn the_problems_of_all_services_are_reported() {
    let services = [
        ("a", with_dockerfile("nowhere", "Dockerfile")),
        ("b", with_dockerfile("..", "Dockerfile")),
        ("c", with_dockerfile(".", "Dockerfile.typo")),
        ("d", with_image("shop:${TAG}")),
        ("e", Service::default()),
        ("f", with_dockerfile("web", "Dockerfile")),
    ];
    let selection = Shop::with_capabilities([&[CONTAINERS_CAPABILITY]; 3])
        .select(&services, &["web/Dockerfile"]);
    let expected = [
        "service a: the build directory nowhere is not in the source",
        "service b: build.path \"..\" is outside the source",
        "service c: the source has no file Dockerfile.typo",
        "service d: image shop:${TAG} needs variables that are not set: TAG",
        "service e: it has no command, and the source has no file Dockerfile",
        "no worker can build a Dockerfile (n1: missing)",
    ];
    assert_eq!(problems(&selection), expected);
}

#[test]
fn a_service_of_an_old_build_stays_a_plain_process_until_it_gets_a_build_key() {
    let mut shop = Shop::with_capabilities([ALL_CAPABILITIES; 3]);
    shop.commit(build_of("aaaa111", 1));
    shop.record_second_copy(1);
    let name = shop
        .build("aaaa111")
        .manifest
        .services
        .keys()
        .next()
        .unwrap()
        .as_str();
    let without_build_key = shop.select(&[(name, web())], &["Dockerfile"]);
    assert_eq!(
        (
            without_build_key.images.len(),
            without_build_key.notices.len()
        ),
        (0, 1)
    );
    let with_build_key = shop.select(
        &[(name, with_dockerfile(".", "Dockerfile"))],
        &["Dockerfile"],
    );
    assert_eq!(
        (with_build_key.images.len(), with_build_key.notices.len()),
        (1, 0)
    );
}

#[test]
fn a_new_plain_process_starts_in_its_directory_and_uses_a_dockerfile_once_there_is_one() {
    let mut shop = Shop::with_capabilities([ALL_CAPABILITIES; 3]);
    let services = [("web", with_dockerfile("./web", "Dockerfile"))];
    let manifest = shop.select(&services, &["web/app.py"]).manifest;
    let service = manifest.services.values().next().unwrap();
    assert_eq!(service.runtime.directory.as_deref(), Some("web"));
    let Command::CreateBuild(new) = build_of("aaaa111", 1) else {
        unreachable!()
    };
    shop.commit(Command::CreateBuild(NewBuild {
        manifest: manifest.into(),
        ..new
    }));
    shop.record_second_copy(1);
    assert_eq!(shop.select(&services, &["web/Dockerfile"]).images.len(), 1);
}

#[test]
fn loading_an_old_build_that_names_an_image_is_refused() {
    let expected = "build aaaa111 has no image for service web";
    for mut shop in [Shop::new(), Shop::with_capabilities([ALL_CAPABILITIES; 3])] {
        let Command::CreateBuild(new) = build_of("aaaa111", 1) else {
            unreachable!()
        };
        let manifest = manifest(&[("web", with_image("nginx"))]);
        shop.commit(Command::CreateBuild(NewBuild { manifest, ..new }));
        shop.record_second_copy(1);
        let command = Command::Load {
            environment: environment("shop/prod"),
            reference: "aaaa111".to_owned(),
        };
        let rejection = shop.checked.commit(shop.now, command).unwrap_err();
        assert_eq!(rejection.message, expected);
    }
}

#[test]
fn build_arguments_expand_variables_and_unset_ones_are_omitted() {
    let mut shop = Shop::with_capabilities([ALL_CAPABILITIES; 3]);
    shop.commit(Command::SetVariables {
        environment: environment("shop/prod"),
        change: VariableChange {
            set: [("SET".into(), "1".into())].into(),
            ..VariableChange::default()
        },
    });
    let mut service = with_dockerfile(".", "Dockerfile");
    service.build.as_mut().unwrap().args = ["SET", "UNSET"]
        .map(|name| (name.to_owned(), format!("${{{name}}}")))
        .into();
    let selection = shop.select(&[("web", service)], &["Dockerfile"]);
    let ImageSource::Dockerfile(dockerfile) = &selection.images[0].source else {
        panic!("{selection:?}")
    };
    assert_eq!(dockerfile.args, [("SET".to_owned(), "1".to_owned())].into());
}

#[test]
fn a_build_goes_to_a_builder_and_prefers_the_one_with_the_cache() {
    let mut shop = Shop::with_capabilities([&[], &[CONTAINERS_CAPABILITY], ALL_CAPABILITIES]);
    shop.start_build("aaaa111", web());
    assert_eq!(shop.worker_and_attempt("aaaa111").0, Some(NodeId(3)));
    shop.finish_build("aaaa111", &[10], &[10]);
    shop.start_build("bbbb222", with_image("nginx"));
    assert_eq!(shop.worker_and_attempt("bbbb222").0, Some(NodeId(2)));
    shop.set_capabilities(1, ALL_CAPABILITIES);
    shop.start_build("cccc333", web());
    assert_eq!(shop.worker_and_attempt("cccc333").0, Some(NodeId(3)));
}

#[test]
fn a_build_waits_for_the_worker_with_the_cache_until_that_is_lost() {
    let mut shop = Shop::with_capabilities([ALL_CAPABILITIES; 3]);
    shop.start_build("aaaa111", web());
    shop.finish_build("aaaa111", &[10], &[10]);
    shop.silent.extend([NodeId(1)]);
    shop.now = shop.now.plus(Millis::seconds(8));
    shop.settle();
    shop.start_build("bbbb222", web());
    assert_eq!(shop.worker_and_attempt("bbbb222").0, None);
    assert!(shop.settle().concat().contains("build cache"));
    shop.now = shop.now.plus(Millis::seconds(60));
    shop.settle();
    assert_eq!(shop.worker_and_attempt("bbbb222").0, Some(NodeId(2)));
}

#[test]
fn layers_are_copied_once_and_kept_while_any_build_has_them() {
    let mut shop = Shop::with_capabilities([ALL_CAPABILITIES; 3]);
    shop.start_build("aaaa111", web());
    shop.finish_build("aaaa111", &[10, 11], &[10, 11]);
    shop.record_second_copy(10);
    assert_eq!(shop.build("aaaa111").status, BuildStatus::Running);
    shop.record_second_copy(11);
    shop.start_build("bbbb222", web());
    shop.finish_build("bbbb222", &[10, 12], &[12]);
    shop.record_second_copy(12);
    assert_eq!(shop.build("bbbb222").status, BuildStatus::Complete);

    shop.start_build("cccc333", web());
    shop.commit(Command::DestroyBuild {
        app: app("shop"),
        reference: "aaaa111".to_owned(),
    });
    let is_stored = [10, 11, 12]
        .map(|layer| copies::size_and_replicas(&shop.checked.state, &digest(layer)).is_some());
    assert_eq!(is_stored, [true, false, true]);
    shop.finish_build("cccc333", &[10, 11], &[]);
    let status = &shop.build("cccc333").status;
    assert!(
        matches!(status, BuildStatus::Failed { reason } if reason.detail.contains("build again"))
    );
}

#[test]
fn containers_are_placed_only_on_nodes_that_run_them() {
    for agent in [false, true] {
        let mut shop = Shop::with_capabilities([&[], ALL_CAPABILITIES, &[]]);
        shop.start_build("aaaa111", Service { agent, ..web() });
        shop.finish_build("aaaa111", &[10], &[10]);
        shop.record_second_copy(10);
        shop.commit(Command::Load {
            environment: environment("shop/prod"),
            reference: "aaaa111".to_owned(),
        });
        shop.settle();
        let state = &shop.checked.state;
        let desired: u32 = state
            .loaded
            .values()
            .flat_map(|loaded| loaded.desired.values())
            .sum();
        assert!(desired > 0);
        assert_eq!(state.frontends_on(NodeId(2)).count(), desired as usize);
    }
}

#[test]
fn registry_names_are_normalised_and_a_change_keeps_the_other_settings() {
    let mut shop = Shop::new();
    let login = Some(Login {
        username: "ci".to_owned(),
        sealed_password: [1].into(),
    });
    shop.commit(Command::SetRegistry(RegistryChange {
        server: "https://index.docker.io/v1/".to_owned(),
        login: login.clone(),
        ..RegistryChange::default()
    }));
    shop.commit(Command::SetRegistry(RegistryChange {
        server: "Docker.io".to_owned(),
        mirrors: vec!["http://mirror:5000/".to_owned()],
        ..RegistryChange::default()
    }));
    let stored = &shop.checked.state.registries["docker.io"];
    assert_eq!(
        (&stored.login, stored.mirrors[0].as_str()),
        (&login, "mirror:5000")
    );
    for bad in [
        "",
        "-x",
        "a b",
        "a\"]",
        "a:0",
        "a:99999",
        "a..b",
        "https://me:se/cret@a",
    ] {
        assert!(!registry::server(bad).unwrap_err().message.contains("cret"));
    }
}

#[test]
fn all_problems_of_a_service_are_reported() {
    let mut service = with_dockerfile("absent", "Dockerfile");
    service
        .build
        .as_mut()
        .unwrap()
        .secrets
        .insert("TOKEN".into());
    service.runtime.init_image = Some("${INIT}".into());
    service.runtime.security_error = Some("runAsUser is wrong".into());
    let selection = Shop::with_capabilities([ALL_CAPABILITIES; 3]).select(&[("web", service)], &[]);
    let expected = ["INIT", "TOKEN", "absent is not in the source", "runAsUser"];
    assert_eq!(selection.problems.len(), expected.len());
    for (problem, text) in selection.problems.iter().zip(expected) {
        assert!(problem.message.contains(text), "{}", problem.message);
    }
}

#[test]
fn a_privileged_container_needs_a_worker_that_allows_it() {
    for agent in [false, true] {
        let mut service = Service { agent, ..web() };
        service.runtime.privileged = true;
        let services = [("web", service.clone())];
        let mut shop = Shop::with_capabilities([ALL_CAPABILITIES; 3]);
        assert_eq!(
            problems(&shop.select(&services, &["Dockerfile"])),
            ["service web is privileged, but no worker allows that"]
        );
        let plain = shop.select(&services, &[]);
        assert!(plain.problems.is_empty());
        assert!(plain.notices.concat().contains("privileged has no effect"));

        let mut facts = shop.checked.state.nodes[&NodeId(3)].facts.clone().unwrap();
        facts.capabilities.push(Capability {
            name: fleet_model::process::assignment::PRIVILEGED_CAPABILITY.into(),
            enforced: true,
            detail: String::new(),
        });
        let node = NodeId(3);
        shop.commit(Command::RecordFacts { node, facts });
        shop.start_build("aaaa111", service);
        shop.finish_build("aaaa111", &[10], &[10]);
        shop.record_second_copy(10);
        shop.commit(Command::Load {
            environment: environment("shop/prod"),
            reference: "aaaa111".to_owned(),
        });
        shop.settle();
        let state = &shop.checked.state;
        let desired = state.loaded.values().flat_map(|it| it.desired.values());
        let placed = [1, 2, 3].map(|node| state.frontends_on(NodeId(node)).count() as u32);
        assert_eq!(placed, [0, 0, desired.sum::<u32>().max(1)]);
    }
}
