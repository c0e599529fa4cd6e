//! The life of previews and rehearsals, and what their releases may do.

use std::sync::Arc;

use fleet_model::{
    Command, Detail, Rejection,
    app::preview::{Head, LIFETIME, Settings, Status},
    build::git::{BranchName, CommitId, Remote},
    command::{GitChange, PreviewCommand, Setting, TeamChange, VariableChange},
    ids::EnvironmentKey,
    route,
    rules::{permission::Principal, previews},
    team::{Credential, Grant, Role, Scope, Token, TokenKind, UserKind},
};

use crate::common::{Fleet, app, count, digest, environment, prod};

fn run(fleet: &mut Fleet, command: PreviewCommand) -> Result<Detail, Rejection> {
    let outcome = fleet
        .checked
        .commit(fleet.now, Command::Preview(app("shop"), command.into()))?;
    fleet.settle();
    Ok(outcome.detail)
}

fn settings() -> Settings {
    Settings {
        limit: 2,
        memory_bytes: 1 << 30,
        domain: Some("previews.example".into()),
        ..Default::default()
    }
}

fn shop() -> Fleet {
    let mut fleet = Fleet::new(
        2,
        &[
            (
                "web",
                count(3, |it| it.domains = vec!["shop.example".into()]),
            ),
            ("api", count(2, |_| {})),
            ("jobs", count(2, |it| it.port = None)),
        ],
    );
    fleet.commit(Command::Git(
        app("shop"),
        GitChange::SetRemote(Remote::parse("https://git.example/a/b", "").unwrap()).into(),
    ));
    run(&mut fleet, PreviewCommand::Enable(settings())).unwrap();
    fleet
}

fn sync(fleet: &mut Fleet, open: &[u64], digit: &str, closed: &[u64]) {
    let head = Head {
        branch: BranchName::parse("fix").unwrap(),
        commit: CommitId::parse(&digit.repeat(40)).unwrap(),
        title: String::new(),
    };
    run(
        fleet,
        PreviewCommand::Sync {
            open: open.iter().map(|it| (*it, head.clone())).collect(),
            closed: closed.to_vec(),
        },
    )
    .unwrap();
}

fn names(fleet: &Fleet) -> String {
    Vec::from_iter(
        fleet
            .checked
            .state
            .environments
            .keys()
            .map(|it| it.name.as_str()),
    )
    .join(" ")
}

fn promote(fleet: &mut Fleet, key: &EnvironmentKey) {
    fleet.commit(Command::Promote {
        environment: key.clone(),
        reference: Some("aaaa111".into()),
        force: false,
    });
}

fn rehearse(fleet: &mut Fleet) -> Result<EnvironmentKey, Rejection> {
    let Detail::Loaded { name, .. } = run(
        fleet,
        PreviewCommand::Rehearse {
            source: prod().name,
            reference: "aaaa111".into(),
        },
    )?
    else {
        panic!("no release")
    };
    Ok(environment(&format!("shop/{name}")))
}

#[test]
fn pull_requests_queue_close_and_expire() {
    let mut fleet = shop();
    sync(&mut fleet, &[1, 2, 3], "a", &[]);
    let state = &fleet.checked.state;
    let first = &previews::of_app(state, &app("shop")).unwrap().pulls[&1];
    assert_eq!(
        (
            &*names(&fleet),
            previews::pull_status(state, &app("shop"), 1, first).0
        ),
        ("pr-2 pr-3 prod", Status::Queued)
    );
    // It closes in the middle of a deploy.
    promote(&mut fleet, &environment("shop/pr-3"));
    fleet.advance(1);
    sync(&mut fleet, &[], "a", &[3]);
    assert_eq!(names(&fleet), "pr-1 pr-2 prod");
    fleet.advance(10);
    sync(&mut fleet, &[2], "b", &[]);
    fleet.now.0 += LIFETIME.0 - 5_000;
    sync(&mut fleet, &[1], "a", &[]);
    assert_eq!(names(&fleet), "pr-2 prod");
    sync(&mut fleet, &[1], "c", &[]);
    assert_eq!(names(&fleet), "pr-1 pr-2 prod");
}

#[test]
fn an_ordinary_environment_is_never_taken_or_destroyed() {
    let mut fleet = shop();
    fleet.commit(Command::CreateEnvironment {
        app: app("shop"),
        name: "pr-1".into(),
        options: Default::default(),
    });
    sync(&mut fleet, &[1], "a", &[]);
    assert_eq!(fleet.events_with("pr-1 was not created"), 1);
    assert!(
        run(
            &mut fleet,
            PreviewCommand::Destroy(environment("shop/pr-1").name)
        )
        .is_err()
    );
    run(&mut fleet, PreviewCommand::Reset(1)).unwrap();
    sync(&mut fleet, &[], "a", &[1]);
    assert_eq!(names(&fleet), "pr-1 prod");
    assert!(
        fleet
            .checked
            .state
            .repository(&app("shop"))
            .trackers
            .is_empty()
    );
}

#[test]
fn a_preview_has_its_own_hosts_and_one_frontend_of_each_service_until_it_sleeps() {
    let (mut fleet, key) = (shop(), environment("shop/cart"));
    run(&mut fleet, PreviewCommand::Create("cart".into())).unwrap();
    promote(&mut fleet, &key);
    fleet.settle();
    let hosts = route::environment(&fleet.checked.state, &key)
        .unwrap()
        .hosts
        .into_keys();
    assert_eq!(
        Vec::from_iter(hosts.filter(|it| it.ends_with(".example"))),
        [
            "api--cart--shop.previews.example",
            "cart--shop.previews.example"
        ]
    );
    assert_eq!(fleet.checked.state.frontends.len(), 7 + 3);
    fleet.advance(1_820);
    assert_eq!(fleet.checked.state.frontends.len(), 7);
}

#[test]
fn a_rehearsal_has_no_traffic_no_workers_and_the_grants_of_its_source() {
    let mut fleet = shop();
    let key = rehearse(&mut fleet).unwrap();
    promote(&mut fleet, &key);
    fleet.settle();
    assert_eq!(["web", "jobs"].map(|it| fleet.healthy(it).len()), [4, 2]);
    assert!(
        route::environment(&fleet.checked.state, &key)
            .unwrap()
            .hosts
            .is_empty()
    );
    fleet.commit(Command::Set(Setting::Protected(prod(), true)));
    for (number, (name, scope, has_access)) in [("ada", "shop", false), ("bob", "shop/prod", true)]
        .into_iter()
        .enumerate()
    {
        let token = Token::new(
            TokenKind::Api,
            name.into(),
            digest(number as u64),
            fleet.now,
        );
        let grant = Some(Grant {
            role: Role::Developer,
            scope: Scope::parse(scope).unwrap(),
        });
        let mut state = fleet.checked.clone();
        state
            .commit(
                fleet.now,
                TeamChange::AddUser {
                    name: name.into(),
                    kind: UserKind::Robot,
                    grant,
                    token: Some(token.into()),
                }
                .into(),
            )
            .unwrap();
        let credential = Credential::Token(state.state.team.tokens.keys().next().unwrap().clone());
        assert_eq!(
            Principal::new(&state.state, &credential, fleet.now)
                .unwrap()
                .has(Role::Developer, &(&key).into()),
            has_access
        );
    }
    fleet.advance(3_620);
    assert_eq!(names(&fleet), "prod");
}

#[test]
fn a_database_that_is_not_copied_is_refused() {
    for (name, value, is_external) in [
        (
            "DATABASE_URL",
            "postgres://app:p@ss@db.example.org/app",
            true,
        ),
        ("SOURCE", "jdbc:postgresql://10.0.0.5:5432/app", true),
        ("DB_HOST", "db.example.org", true),
        ("DATABASE_URL", "postgres://app:secret@api:5432/app", false),
        ("API_URL", "https://api.example.org", false),
    ] {
        let mut fleet = shop();
        let change = VariableChange {
            set: [(Arc::from(name), Arc::from(value))].into(),
            write_only: true,
            ..Default::default()
        };
        fleet.commit(Command::SetVariables {
            environment: prod(),
            change,
        });
        let enable = PreviewCommand::Enable(Settings {
            template: Some(prod().name),
            ..settings()
        });
        for error in [rehearse(&mut fleet).err(), run(&mut fleet, enable).err()] {
            assert_eq!(
                error.map(|it| it.message.ends_with(name)),
                is_external.then_some(true),
                "{value}"
            );
        }
    }
}
