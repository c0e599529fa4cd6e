//! A build that has used variables belongs to their environment.

use fleet_model::{
    build::image::{BuildImage, Dockerfile, Image, ImageSource},
    command::{EnvironmentOptions, TeamChange, VariableChange},
    rules::{permission::Principal, promotion, reference, visibility, write_only::Mask},
    status::export::{self, Data},
    team::{Credential, Grant, Role, Scope, Token, TokenKind, UserKind},
};

use super::*;

impl Shop {
    /// `KEY` is write-only in prod, and has another value in staging.
    fn with_staging() -> Self {
        let mut shop = Self::new();
        shop.commit(Command::CreateEnvironment {
            app: app("shop"),
            name: "staging".to_owned(),
            options: EnvironmentOptions::default(),
        });
        shop.set_key("prod", "live-key");
        shop.set_key("staging", "test-key");
        shop
    }

    fn set_key(&mut self, name: &str, value: &str) {
        self.commit(Command::SetVariables {
            environment: environment(&format!("shop/{name}")),
            change: VariableChange {
                set: [("KEY".into(), value.into())].into_iter().collect(),
                write_only: name == "prod",
                ..VariableChange::default()
            },
        });
    }

    /// Builds the commit `aaaa111` with the secret `KEY`. Without `value`, that is not recorded.
    fn build_in(&mut self, name: &str, value: Option<&str>) -> BuildId {
        let owner = environment(&format!("shop/{name}")).name;
        let dockerfile = Dockerfile {
            context: String::new(),
            file: "Dockerfile".to_owned(),
            args: [].into(),
            secrets: ["KEY".to_owned()].into(),
            environment: owner.clone(),
            target: None,
            no_cache: false,
            variables: value
                .map(|it| ("KEY".to_owned(), it.to_owned()))
                .into_iter()
                .collect(),
        };
        let image = BuildImage {
            source: ImageSource::Dockerfile(dockerfile),
            services: [crate::common::service("web")].into(),
            init_steps: [].into(),
            resources: [].into(),
            image: Some(Image {
                id: digest(9),
                pinned: None,
                architecture: "amd64".to_owned(),
                layers: Vec::new(),
                config: "{}".into(),
                port: None,
            }),
        };
        let Command::CreateBuild(new) = build_with_step("aaaa111", 1) else {
            unreachable!()
        };
        self.now = self.now.plus(Millis::seconds(1));
        self.commit(Command::CreateBuild(NewBuild {
            manifest: manifest(&[("web", web())]),
            images: vec![image],
            environment: Some(owner),
            ..new
        }));
        let id = BuildId::from_index(self.checked.state.index);
        let (digest, node) = (
            digest(1),
            *self.checked.state.nodes.keys().next_back().unwrap(),
        );
        self.commit(Command::RecordCopy { digest, node });
        id
    }

    fn add_deployer_of_staging(&mut self) -> Credential {
        let token = Token::new(TokenKind::Api, "ada".into(), digest(5), self.now);
        let credential = Credential::Token(token.id().into());
        let grant = Grant {
            role: Role::Deployer,
            scope: Scope::parse("shop/staging").unwrap(),
        };
        let change = TeamChange::AddUser {
            name: "ada".into(),
            kind: UserKind::Invited,
            grant: Some(grant),
            token: Some(token.into()),
        };
        self.commit(change.into());
        credential
    }
}

#[test]
fn a_commit_names_the_build_with_the_values_of_the_environment() {
    let mut shop = Shop::with_staging();
    let of_prod = shop.build_in("prod", Some("live-key"));
    let of_staging = shop.build_in("staging", Some("test-key"));
    let state = &shop.checked.state;
    let prod = &state.environments[&environment("shop/prod")];
    let named = |name: &str| &reference::build_for(state, prod, name).unwrap().id;
    assert_eq!(*named("aaaa111"), of_prod);
    assert_eq!(*named(of_staging.as_str()), of_staging);
}

#[test]
fn a_commit_does_not_name_a_foreign_build_whose_secrets_are_unknown() {
    let mut shop = Shop::with_staging();
    let of_prod = shop.build_in("prod", None);
    shop.build_in("staging", None);
    let state = &shop.checked.state;
    let prod = &state.environments[&environment("shop/prod")];
    let named = reference::build_for(state, prod, "aaaa111").unwrap();
    assert_eq!(named.id, of_prod);
}

#[test]
fn a_build_whose_secrets_are_unknown_is_promoted_only_to_the_same_values() {
    for (key, is_allowed) in [("test-key", false), ("live-key", true)] {
        let mut shop = Shop::with_staging();
        shop.set_key("staging", key);
        let staging = environment("shop/staging");
        let reference = Some(shop.build_in("staging", None).to_string());
        shop.commit(Command::Promote {
            environment: staging.clone(),
            reference,
            force: false,
        });
        let mut state = shop.checked.state.clone();
        let rollout = state.rollouts.remove(&staging).unwrap();
        state.environments[&staging]
            .active
            .clone_from(&rollout.incoming);
        let build = promotion::build_from(&state, &staging, &environment("shop/prod"));
        assert_eq!(build.is_ok(), is_allowed, "{build:?}");
    }
}

#[test]
fn a_deployer_runs_a_foreign_build_only_if_it_has_no_other_values() {
    for (recorded, own, is_allowed) in [
        (Some("live-key"), "test-key", false),
        (Some("live-key"), "live-key", true),
        (None, "live-key", false),
    ] {
        let mut shop = Shop::with_staging();
        shop.set_key("staging", own);
        let (build, ada) = (
            shop.build_in("prod", recorded),
            shop.add_deployer_of_staging(),
        );
        let state = &shop.checked.state;
        let release = state.environments[&environment("shop/prod")]
            .newest_release
            .clone();
        let ada = Principal::new(state, &ada, shop.now).unwrap();
        for name in [build.as_str(), "aaaa", release.unwrap().as_str()] {
            let checked = ada.check_run(&environment("shop/staging"), name);
            assert_eq!(checked.is_ok(), is_allowed, "{name}, {recorded:?}, {own}");
        }
    }
}

#[test]
fn an_imported_build_belongs_to_its_target_and_keeps_its_write_only_arguments() {
    for is_argument in [false, true] {
        let mut shop = Shop::with_staging();
        shop.build_in("prod", Some("live-key"));
        let (prod, live) = (environment("shop/prod"), environment("shop/live"));
        let exported = export::of_environment(&shop.checked.state, &prod, Data::None, true);
        let mut import = exported.unwrap().import;
        import.build.environment = Some(live.name.clone());
        import.build.stored_on = NodeId(1);
        if let ImageSource::Dockerfile(dockerfile) = &mut import.build.images[0].source
            && is_argument
        {
            dockerfile.secrets.clear();
        }
        shop.commit(Command::Import(Box::new(import)));
        let id = BuildId::from_index(shop.checked.state.index);
        let ada = shop.add_deployer_of_staging();
        let state = &shop.checked.state;
        let ada = Principal::new(state, &ada, shop.now).unwrap();
        assert_eq!(state.builds[&id].owner(), Some(live));
        assert_eq!(ada.check_export(&state.builds[&id]).is_err(), is_argument);
    }
}

#[test]
fn a_view_has_the_output_of_own_builds_only() {
    let mut shop = Shop::with_staging();
    let builds = [("prod", "live-key"), ("staging", "test-key")];
    let builds = builds.map(|(name, value)| shop.build_in(name, Some(value)));
    let ada = shop.add_deployer_of_staging();
    let mut state = shop.checked.state.clone();
    let reason = fleet_model::cause::with_inline_output("it failed", "sesame").into();
    let failed = BuildStatus::Failed { reason };
    for id in &builds {
        state.builds[id].status = failed.clone();
    }
    let ada = Principal::new(&state, &ada, shop.now).unwrap();
    let view = visibility::view(&ada, Role::Viewer);
    let reason = "it failed".into();
    assert_eq!(
        builds.map(|id| view.builds[&id].status.clone()),
        [BuildStatus::Failed { reason }, failed]
    );
}

#[test]
fn the_mask_has_earlier_values_and_single_lines_and_keeps_the_marker_of_output() {
    let mut shop = Shop::with_staging();
    for value in ["first line\r\n  second line", "output", "1"] {
        shop.set_key("prod", value);
    }
    let mask = Mask::of(&shop.checked.state, &environment("shop/prod"));
    assert_eq!(
        mask.apply("status 1: live-key test-key; last output: second line, output"),
        "status 1: **** test-key; last output: ****, ****"
    );
    assert!(mask.covers("1") && !mask.covers("12"));
}
