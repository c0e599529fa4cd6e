//! Build arguments: which variables a Dockerfile gets, and when a build no longer matches them.

use fleet_model::{
    build::git::CommitId,
    command::VariableChange,
    rules::images::{self, BuildInput, BuildOptions, Selection, SourceTree},
};

use super::*;

const COMMIT: &str = "0123456789012345678901234567890123456789";

struct OnlyDockerfile;

impl SourceTree for OnlyDockerfile {
    fn is_file(&self, path: &str) -> bool {
        path == "Dockerfile"
    }

    fn is_directory(&self, _: &str) -> bool {
        false
    }
}

fn set(shop: &mut Shop, names: &[&str], value: &str) {
    let set = names.iter().map(|name| ((*name).into(), value.into()));
    shop.commit(Command::SetVariables {
        environment: environment("shop/prod"),
        change: VariableChange {
            set: set.collect(),
            ..VariableChange::default()
        },
    });
}

fn select(shop: &Shop, dockerfile: &str, commit: &str) -> Selection {
    let build = manifest::Build {
        args: [("LISTED".to_owned(), "v${PART}".to_owned())].into(),
        secrets: ["TOKEN".to_owned()].into(),
        ..manifest::Build::default()
    };
    let service = Service {
        build: Some(build),
        ..web()
    };
    let options = BuildOptions {
        args: [("FLAG".to_owned(), "flag".to_owned())].into(),
        commit: CommitId::parse(commit),
        declared: [(
            "Dockerfile".to_owned(),
            images::declared_arguments(dockerfile),
        )]
        .into(),
        ..BuildOptions::default()
    };
    let input = BuildInput {
        environment: &environment("shop/prod"),
        manifest: &manifest(&[("web", service)]),
        tree: &OnlyDockerfile,
        options: &options,
    };
    images::select(&shop.checked.state, &input)
}

fn arguments(selection: &Selection) -> Vec<String> {
    let args = selection.images[0].dockerfile().unwrap().args.iter();
    args.map(|(name, value)| format!("{name}={value}"))
        .collect()
}

const VARIABLES: &[&str] = &["API", "FLAG", "LISTED", "OTHER", "PART", "TOKEN"];
const DOCKERFILE: &str = "ARG API FLAG LISTED TOKEN UNSET=default";

#[test]
fn only_declared_arguments_get_variables_and_the_commit() {
    let mut shop = Shop::new();
    set(&mut shop, VARIABLES, "1");
    let selection = select(&shop, DOCKERFILE, COMMIT);
    assert_eq!(arguments(&selection), ["API=1", "FLAG=flag", "LISTED=v1"]);

    let selection = select(&shop, "ARG SOURCE_COMMIT", COMMIT);
    assert_eq!(arguments(&selection)[2], format!("SOURCE_COMMIT={COMMIT}"));
    assert_eq!(selection.notices, [""; 0]);
    let selection = select(&shop, "ARG SOURCE_COMMIT", "");
    assert_eq!(arguments(&selection).len(), 2);
    assert!(selection.notices[0].contains("gets no SOURCE_COMMIT"));
}

#[test]
fn a_build_is_outdated_by_the_variables_in_its_arguments_and_secrets() {
    let mut shop = Shop::new();
    set(&mut shop, VARIABLES, "1");
    let create = |shop: &Shop| {
        let Command::CreateBuild(new) = build_with_step("aaaa111", 1) else {
            unreachable!()
        };
        let images = select(shop, DOCKERFILE, "").images;
        Command::CreateBuild(NewBuild { images, ..new })
    };
    shop.commit(create(&shop));
    let outdated = |shop: &Shop| {
        let variables = &shop.checked.state.environments[&environment("shop/prod")].variables;
        Vec::from_iter(shop.build("aaaa111").outdated_variables(variables)).join(" ")
    };
    assert_eq!(outdated(&shop), "");
    set(&mut shop, &[VARIABLES, &["UNSET"]].concat(), "2");
    assert_eq!(outdated(&shop), "API PART TOKEN UNSET");
}

#[test]
fn a_public_variable_that_no_dockerfile_declares_is_reported() {
    let mut shop = Shop::new();
    set(
        &mut shop,
        &["NEXT_PUBLIC_A", "PUBLIC_KEY", "TOKEN", "VITE_B"],
        "1",
    );
    let notices = select(&shop, "ARG NEXT_PUBLIC_A", COMMIT).notices;
    assert!(
        notices[0].starts_with("no build gets VITE_B;"),
        "{notices:?}"
    );
    assert_eq!(
        select(&shop, "ARG NEXT_PUBLIC_A VITE_B", COMMIT).notices,
        [""; 0]
    );
}
