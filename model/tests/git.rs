//! Git pushes. An environment that tracks a branch builds, loads or deploys each push to it.

use fleet_model::{
    Command, Outcome, Rejection,
    build::git::{
        Action, Branch, BranchName, Commit, CommitId, MAX_BRANCHES, Push, Remote, Repository,
    },
    command::{Code, EnvironmentOptions, GitChange},
    ids::BuildId,
};

use crate::common::{Fleet, app, build_of, digest, environment, prod, web};

fn branch(name: &str) -> BranchName {
    BranchName::parse(name).unwrap()
}

fn id(number: u64) -> CommitId {
    CommitId::parse(&format!("{number:040}")).unwrap()
}

/// A cluster with the app `shop`. The build of commit N is named `cN`.
struct Shop(Fleet);

impl Shop {
    /// Returns a cluster of two nodes in which `prod` runs release `aaaa111` and tracks `main`.
    fn tracking(action: Action) -> Self {
        let mut shop = Self(Fleet::new(2, &[("web", web())]));
        shop.change(GitChange::Track(prod().name, branch("main"), action))
            .unwrap();
        shop
    }

    fn change(&mut self, change: GitChange) -> Result<Outcome, Rejection> {
        self.0
            .checked
            .commit(self.0.now, Command::Git(app("shop"), Box::new(change)))
    }

    fn repository(&self) -> Repository {
        self.0.checked.state.repository(&app("shop"))
    }

    fn main(&self) -> Branch {
        self.repository().branches[&branch("main")].clone()
    }

    /// Pushes commit `number` to the branch `name`. All lower numbers are its ancestors.
    fn push(&mut self, name: &str, number: u64) {
        self.0.commit(build_of(&format!("c{number}"), 100 + number));
        let push = Some(Push {
            commit: Commit {
                id: id(number),
                ancestors: (1..number).map(id).collect(),
            },
            user: "ada@home".into(),
            builds: [(prod().name, BuildId::from_index(self.0.checked.state.index))].into(),
        });
        let branch = branch(name);
        let expected = self.repository().tip(&branch).cloned();
        self.change(GitChange::Update {
            branch,
            expected,
            push,
        })
        .unwrap();
    }

    /// Completes a build by recording that a second node stores its archive.
    fn complete_build(&mut self, number: u64) {
        let (digest, node) = (digest(100 + number), self.0.node(2));
        self.0.commit(Command::RecordCopy { digest, node });
        self.0.settle();
    }

    fn finish_rollout(&mut self) {
        self.0.settle();
        self.0.advance(60);
        self.0.settle();
    }
}

#[test]
fn a_slow_build_of_an_older_commit_is_never_deployed() {
    let mut shop = Shop::tracking(Action::Deploy);
    shop.push("main", 1);
    shop.push("main", 2);
    for number in [2, 1] {
        shop.complete_build(number);
        shop.finish_rollout();
        assert_eq!(shop.0.active(), "c2");
    }
    assert_eq!(shop.main().tip().unwrap().id, id(2));
}

#[test]
fn of_the_pushes_during_a_rollout_only_the_newest_is_deployed() {
    let mut shop = Shop::tracking(Action::Deploy);
    for number in 1..=3 {
        shop.push("main", number);
        shop.complete_build(number);
    }
    assert_eq!(shop.0.active(), "c1");
    shop.finish_rollout();
    assert_eq!(shop.0.active(), "c3");
    assert_eq!(shop.0.events_with("(c2) is being promoted"), 0);
}

#[test]
fn a_push_whose_build_is_destroyed_is_dropped_in_favour_of_the_previous_push() {
    let mut shop = Shop::tracking(Action::Deploy);
    shop.push("main", 1);
    shop.push("main", 2);
    shop.0.commit(Command::DestroyBuild {
        app: app("shop"),
        reference: "c2".to_owned(),
    });
    shop.complete_build(1);
    assert_eq!(shop.0.active(), "c1");
    let stale = GitChange::Update {
        branch: branch("main"),
        expected: Some(id(2)),
        push: None,
    };
    assert_eq!(shop.change(stale).unwrap_err().code, Code::Stale);
}

#[test]
fn a_push_does_not_replace_a_later_manual_deploy() {
    let mut shop = Shop::tracking(Action::Deploy);
    shop.push("main", 1);
    shop.0.promote("hotfix", &[("web", web())]);
    shop.complete_build(1);
    shop.finish_rollout();
    assert_eq!(shop.0.active(), "hotfix");
    assert_eq!(shop.0.events_with("a newer build is active"), 1);
}

#[test]
fn loading_a_push_unloads_the_previous_push_unless_that_is_active() {
    let mut shop = Shop::tracking(Action::Load);
    for number in 1..=3 {
        shop.push("main", number);
        shop.complete_build(number);
        if number == 2 {
            shop.0.commit(Command::Activate {
                environment: prod(),
                reference: "c2".to_owned(),
                now: true,
            });
        }
        shop.finish_rollout();
    }
    let mut loaded: Vec<_> = shop
        .0
        .checked
        .state
        .loaded
        .values()
        .map(|l| &l.name)
        .collect();
    loaded.sort();
    assert_eq!(loaded, ["aaaa111", "c2", "c3"]);
}

#[test]
fn untracked_branches_are_bounded_and_not_deployed() {
    let mut shop = Shop::tracking(Action::Deploy);
    shop.push("main", 1);
    for number in 2..=MAX_BRANCHES as u64 + 2 {
        shop.push(&format!("topic/{number}"), number);
    }
    shop.complete_build(3);
    assert_eq!(shop.0.active(), "aaaa111");
    let exists = |name| shop.repository().tip(&branch(name)).is_some();
    assert_eq!(
        ["main", "topic/2", "topic/3"].map(exists),
        [true, false, true]
    );
}

#[test]
fn a_fetch_request_during_a_fetch_stays_pending_and_known_commits_need_no_build() {
    let mut shop = Shop::tracking(Action::Build);
    let request = || GitChange::RequestFetch(branch("main"));
    assert_eq!(shop.change(request()).unwrap_err().code, Code::NotReady);
    shop.change(GitChange::SetRemote(
        Remote::parse("git@host:shop", "").unwrap(),
    ))
    .unwrap();
    let [first, second] = [(); 2].map(|()| shop.change(request()).unwrap().index);
    for (request, pending_request) in [(first, Some(second)), (second, None)] {
        shop.change(GitChange::Fetched {
            branch: branch("main"),
            request,
            result: Ok(id(9)),
        })
        .unwrap();
        assert_eq!(shop.main().fetch_request, pending_request);
    }
    shop.push("main", 2);
    // Commit 1 is an ancestor of the tip, 2 is the tip, and 9 has already been fetched.
    let needed = [1, 2, 3, 9].map(|number| shop.main().needs(&id(number)));
    assert_eq!(needed, [false, false, true, false]);
}

#[test]
fn deleting_an_environment_or_app_removes_its_git_state() {
    let mut shop = Shop::tracking(Action::Build);
    shop.0.commit(Command::CreateEnvironment {
        app: app("shop"),
        name: "qa".to_owned(),
        options: EnvironmentOptions::default(),
    });
    let environment = environment("shop/qa");
    shop.change(GitChange::Track(
        environment.name.clone(),
        branch("main"),
        Action::Load,
    ))
    .unwrap();
    shop.0.commit(Command::DestroyEnvironment { environment });
    shop.0.commit(Command::Unload {
        environment: prod(),
        reference: "active".to_owned(),
    });
    shop.finish_rollout();
    assert_eq!(shop.repository().trackers.len(), 1);
    shop.0.commit(Command::DeleteApp { app: app("shop") });
    assert_eq!(shop.repository(), Repository::default());
}

#[test]
fn urls_host_keys_and_branch_names_are_validated() {
    for url in [
        "git@example.org:team/shop.git",
        "ssh://git@[::1]:2222/~ada/shop",
        "https://example.org/my%20shop",
    ] {
        assert!(Remote::parse(url, "").is_ok(), "{url}");
    }
    for url in [
        "",
        "/srv/shop",
        "./a:b",
        "file:///srv/shop",
        "ext::id",
        "-oX:shop",
        "ssh://-oX/shop",
        "git@-oX:shop",
        "host:-x",
        "host:a b",
        "https://s3cret@host/shop",
        "ssh://git:s3cret@host/shop",
        "https://host/shop?token=s3cret",
    ] {
        assert!(!format!("{:?}", Remote::parse(url, "").expect_err(url)).contains("s3cret"));
    }
    let key = |text| Remote::parse("host:shop", text).map(|remote| remote.host_key.unwrap());
    assert_eq!(
        key("# note\r\nhost ssh-ed25519 AAAAC3 x\r\n").unwrap(),
        "ssh-ed25519 AAAAC3"
    );
    assert!(key("SHA256:abc").is_err());
    assert!(BranchName::parse("größe/v1.2").is_ok());
    for name in [
        "",
        "-f",
        "a..b",
        "a:b",
        "a/",
        "a/*",
        "a\x1b",
        "a.lock",
        &"a".repeat(201),
    ] {
        assert!(BranchName::parse(name).is_err(), "{name}");
    }
}
