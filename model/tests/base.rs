//! The base of a new release, the status of releases, and how they are named.
//!
//! A change of variables creates a release that is pending until it is promoted.

use fleet_model::{
    Command, Detail, Rejection,
    app::release::{Outcome, Status},
    command::{Code, VariableChange},
    ids::ReleaseId,
    rules::reference,
};

use crate::common::{Fleet, app, prod, web};

/// A cluster with the app `shop`, whose build `aaaa111` is active.
struct Shop(Fleet);

impl Shop {
    fn new() -> Self {
        Self(Fleet::new(2, &[("web", web())]))
    }

    fn submit(&mut self, command: Command) -> Result<Detail, Rejection> {
        let outcome = self.0.checked.commit(self.0.now, command)?;
        self.0.now = self.0.now.plus(fleet_model::time::Millis(1));
        Ok(outcome.detail)
    }

    /// Changes one variable: `NAME=VALUE` sets it, and `NAME` unsets it. `base` names the release
    /// to start from instead of the default one.
    fn change(&mut self, change: &str, base: Option<&str>) -> Result<ReleaseId, Rejection> {
        let mut variables = VariableChange {
            base: base.map(str::to_owned),
            ..VariableChange::default()
        };
        match change.split_once('=') {
            Some((name, value)) => drop(variables.set.insert(name.into(), value.into())),
            None => drop(variables.unset.insert(change.into())),
        }
        match self.submit(Command::SetVariables {
            environment: prod(),
            change: variables,
        })? {
            Detail::Variables { release, .. } => Ok(release),
            other => panic!("{other:?}"),
        }
    }

    fn set(&mut self, change: &str) -> ReleaseId {
        self.change(change, None).unwrap()
    }

    fn start_promotion(&mut self, reference: Option<&str>) -> ReleaseId {
        self.submit(Command::Promote {
            environment: prod(),
            reference: reference.map(str::to_owned),
            force: false,
        })
        .unwrap();
        self.0.checked.state.rollouts[&prod()]
            .incoming
            .clone()
            .unwrap()
    }

    fn deploy(&mut self, build: &str) -> ReleaseId {
        self.0.build(build, &[("web", web())]);
        self.start_promotion(Some(build))
    }

    /// Lets the frontends start, and the 30 s check of the new release pass.
    fn finish_rollout(&mut self) {
        self.0.settle();
        self.0.advance(40);
    }

    fn fail_rollout(&mut self) {
        self.0.fail_to_start();
    }

    fn rollback(&mut self) -> Result<Detail, Rejection> {
        let detail = self.submit(Command::Rollback {
            environment: prod(),
            reference: None,
        })?;
        self.finish_rollout();
        Ok(detail)
    }

    /// Build and variables, as in `aaaa111 A=1`.
    fn content(&self, id: &ReleaseId) -> String {
        let state = &self.0.checked.state;
        let release = &state.releases[id];
        let build = state.builds[release.build.as_ref().unwrap()].name.clone();
        let pairs = release.variables.iter().map(|(k, v)| format!(" {k}={v}"));
        build + &pairs.collect::<String>()
    }

    fn active_content(&self) -> String {
        self.content(
            self.0.checked.state.environments[&prod()]
                .active
                .as_ref()
                .unwrap(),
        )
    }

    /// Returns the content of the release that `env set Z=1` creates.
    fn next_release_content(&mut self) -> String {
        let release = self.set("Z=1");
        self.content(&release)
    }

    fn status(&self, id: &ReleaseId) -> Status {
        let state = &self.0.checked.state;
        state.release_status(&state.releases[id])
    }
}

#[test]
fn a_variable_that_failed_is_not_in_the_next_deploy() {
    let mut shop = Shop::new();
    shop.set("A=1");
    let bad = shop.set("FAIL=1");
    assert_eq!(shop.status(&bad), Status::Pending);
    shop.start_promotion(None);
    shop.fail_rollout();
    assert_eq!(shop.status(&bad), Status::Ended(Outcome::Failed));
    let good = shop.deploy("bbbb222");
    assert_eq!(shop.content(&good), "bbbb222");
}

#[test]
fn code_that_failed_is_not_in_the_next_change_but_variables_set_for_it_are() {
    let mut shop = Shop::new();
    let pending = shop.set("DATABASE=new");
    shop.deploy("bbbb222");
    shop.fail_rollout();
    assert_eq!(shop.status(&pending), Status::Pending);
    assert_eq!(shop.next_release_content(), "aaaa111 DATABASE=new Z=1");
}

#[test]
fn a_release_that_is_rolled_back_automatically_is_not_the_base() {
    let mut shop = Shop::new();
    shop.set("FAIL=1");
    let bad = shop.start_promotion(None);
    shop.0.settle();
    assert_eq!(shop.status(&bad), Status::Active);
    shop.set("LATER=1");
    shop.0.crash_one(&bad);
    shop.finish_rollout();
    assert_eq!(shop.status(&bad), Status::Ended(Outcome::Reverted));
    // The release that set LATER also has FAIL, so `promote` must create a new one without FAIL.
    let promoted = shop.start_promotion(None);
    assert_eq!(shop.content(&promoted), "aaaa111 LATER=1");
}

#[test]
fn a_named_base_may_be_a_failed_release() {
    let mut shop = Shop::new();
    let bad = shop.deploy("bbbb222");
    shop.fail_rollout();
    let fixed = shop.change("A=1", Some(bad.as_str())).unwrap();
    assert_eq!(shop.content(&fixed), "bbbb222 A=1");
}

#[test]
fn a_rollback_keeps_pending_changes_and_never_returns_to_a_rolled_back_release() {
    let mut shop = Shop::new();
    shop.deploy("bbbb222");
    shop.finish_rollout();
    shop.set("A=1");
    let bad = shop.deploy("cccc333");
    shop.finish_rollout();
    shop.set("PENDING=1");
    let Detail::RolledBack { source, copy, .. } = shop.rollback().unwrap() else {
        panic!("not a rollback");
    };
    assert_eq!(shop.active_content(), "bbbb222");
    assert_eq!(shop.status(&bad), Status::Ended(Outcome::Reverted));
    let description = &shop.0.checked.state.releases[&copy].description;
    assert_eq!(*description, format!("rollback to {source} (bbbb222)"));
    shop.rollback().unwrap();
    assert_eq!(shop.active_content(), "aaaa111");
    assert_eq!(shop.rollback().unwrap_err().code, Code::UnknownRelease);
    assert_eq!(shop.next_release_content(), "aaaa111 PENDING=1 Z=1");
}

#[test]
fn promoting_the_first_of_two_changes_leaves_the_second_pending() {
    let mut shop = Shop::new();
    let first = shop.set("A=1");
    shop.set("A");
    shop.start_promotion(Some(first.as_str()));
    shop.finish_rollout();
    assert_eq!(shop.active_content(), "aaaa111 A=1");
    assert_eq!(shop.next_release_content(), "aaaa111 Z=1");
}

#[test]
fn activating_the_previous_release_makes_it_the_base() {
    let mut shop = Shop::new();
    shop.0.load("bbbb222", &[("web", web())]);
    for reference in ["bbbb222", "previous"] {
        shop.0.activate(reference).unwrap();
        shop.finish_rollout();
    }
    assert_eq!(shop.next_release_content(), "aaaa111 Z=1");
}

#[test]
fn code_that_was_unloaded_destroyed_or_failed_to_load_is_not_the_base() {
    let unload = Command::Unload {
        environment: prod(),
        reference: "bbbb222".to_owned(),
    };
    let mut shop = Shop::new();
    shop.0.load("bbbb222", &[("web", web())]);
    shop.finish_rollout();
    assert_eq!(shop.next_release_content(), "bbbb222 Z=1");
    shop.submit(unload).unwrap();
    assert_eq!(shop.next_release_content(), "aaaa111 Z=1");

    shop.0.load("cccc333", &[("web", web())]);
    shop.fail_rollout();
    assert_eq!(shop.next_release_content(), "aaaa111 Z=1");

    let old = shop.deploy("dddd444");
    shop.finish_rollout();
    shop.deploy("eeee555");
    shop.finish_rollout();
    shop.change("A=1", Some(old.as_str())).unwrap();
    let destroy = |name: &str| Command::DestroyBuild {
        app: app("shop"),
        reference: name.to_owned(),
    };
    shop.submit(destroy("dddd444")).unwrap();
    assert_eq!(shop.next_release_content(), "eeee555 A=1 Z=1");

    shop.0.build("eeee555", &[("web", web())]);
    assert_eq!(
        shop.submit(destroy("eeee555"))
            .unwrap_err()
            .candidates
            .len(),
        2
    );
}

#[test]
fn an_exact_build_name_wins_over_a_newer_prefix_match() {
    let services = [("web", web())];
    let mut fleet = Fleet::new(2, &services);
    fleet.build("bbbb222", &services);
    fleet.advance(1);
    fleet.build("bbbb222f", &services);
    let app = app("shop");
    let found = reference::build(&fleet.checked.state, &app, "bbbb222").unwrap();
    assert_eq!(found.name, "bbbb222");
}

#[test]
fn a_git_name_of_several_releases_is_refused_unless_only_one_is_loaded() {
    let mut shop = Shop::new();
    let second = shop.set("A=1");
    let rejection = shop.change("B=1", Some("aaaa111")).unwrap_err();
    assert_eq!(rejection.code, Code::Ambiguous);
    assert_eq!(rejection.candidates.len(), 2);
    let candidate = format!("\n{second} (aaaa111): env add:A\n");
    assert!(
        rejection.message.contains(&candidate),
        "{}",
        rejection.message
    );
    let state = &shop.0.checked.state;
    assert!(reference::loaded(state, &state.environments[&prod()], "aaaa111").is_ok());

    shop.start_promotion(None);
    shop.finish_rollout();
    let state = &shop.0.checked.state;
    assert_eq!(
        state.release_label(&second),
        format!("{second} (aaaa111-2)")
    );
    let found = reference::release(state, &state.environments[&prod()], "aaaa111-2");
    assert_eq!(found, Ok(second));
}

#[test]
fn a_full_commit_hash_names_a_build() {
    let hash = "bbbb222".to_owned() + &"0".repeat(33);
    let mut shop = Shop::new();
    shop.0.build("bbbb222", &[("web", web())]);
    let release = shop.start_promotion(Some(&hash));
    assert_eq!(shop.content(&release), "bbbb222");
}

#[test]
fn create_from_takes_the_build_of_a_release_of_another_environment() {
    let mut shop = Shop::new();
    let of_prod = shop.set("FOR=prod");
    let qa = crate::common::environment("shop/qa");
    shop.0.commit(Command::CreateEnvironment {
        app: app("shop"),
        name: "qa".to_owned(),
        options: Default::default(),
    });
    shop.0.commit(Command::SetVariables {
        environment: qa.clone(),
        change: VariableChange {
            set: [("FOR".into(), "qa".into())].into(),
            ..VariableChange::default()
        },
    });
    let newest = |shop: &Shop| {
        let environment = &shop.0.checked.state.environments[&qa];
        environment.newest_release.clone().unwrap()
    };
    let create = |variables_from: &ReleaseId| Command::CreateFrom {
        environment: qa.clone(),
        build_from: of_prod.to_string(),
        variables_from: variables_from.to_string(),
    };
    shop.submit(create(&newest(&shop))).unwrap();
    assert_eq!(shop.content(&newest(&shop)), "aaaa111 FOR=qa");
    let refused = shop.submit(create(&of_prod)).unwrap_err();
    assert_eq!(refused.code, Code::UnknownRelease);
}

#[test]
fn maintenance_keeps_the_hosts_of_an_unloaded_release() {
    let service = crate::common::count(1, |web| web.domains = vec!["shop.example".to_owned()]);
    let mut shop = Shop::new();
    shop.0.promote("bbbb222", &[("web", service)]);
    shop.finish_rollout();
    shop.0.commit(Command::Unload {
        environment: prod(),
        reference: "active".to_owned(),
    });
    shop.finish_rollout();
    let hosts = |shop: &Shop| {
        let mut state = shop.0.checked.state.clone();
        state.cluster.domain = "test".into();
        let routes = fleet_model::route::environment(&state, &prod());
        Vec::from_iter(routes.unwrap().hosts.into_keys())
    };
    assert!(hosts(&shop).is_empty());
    let on = fleet_model::command::Setting::Maintenance(prod(), true);
    shop.0.commit(Command::Set(on));
    assert_eq!(hosts(&shop), ["*.prod.shop.test", "shop.example"]);
}
