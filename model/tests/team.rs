//! Grants, tokens, the audit log and notifications.

use std::sync::Arc;

use fleet_model::{
    Command, Entry, State, Time,
    cluster::event,
    command::{ChannelChange, Code, Provenance, TeamChange, TokenChange},
    ids::Digest,
    rules::notifications,
    rules::permission::{Need, Principal},
    team::audit::{self, Record, Segment},
    team::channel::{Channel, Format, Progress, Topic},
    team::problem::MERGE_WINDOW,
    team::{Credential, Grant, Role, Scope, Token, TokenKind, UserKind},
};

use crate::common::{CheckedState, app};

const DAY: u64 = 86_400_000;

fn cluster() -> CheckedState {
    crate::access::cluster()
}

fn grant(text: &str) -> Grant {
    let (role, scope) = text.split_once(' ').unwrap();
    Grant {
        role: Role::parse(role).unwrap(),
        scope: Scope::parse(scope).unwrap(),
    }
}

fn add_user(
    checked: &mut CheckedState,
    kind: TokenKind,
    granted: &str,
    limit: Option<&str>,
) -> Arc<str> {
    let digest = Digest::parse(&"a".repeat(64)).unwrap();
    let token = Token {
        limit: limit.map(grant),
        ..Token::new(kind, "ada".into(), digest, Time(0))
    };
    let id = token.id().into();
    let change = TeamChange::AddUser {
        name: "ada".into(),
        kind: UserKind::Invited,
        grant: Some(grant(granted)),
        token: Some(token.into()),
    };
    checked.commit(Time(0), change.into()).unwrap();
    id
}

fn record(credential: Credential) -> Record {
    Record {
        sequence: 0,
        index: 0,
        at: Time(0),
        user: "ada".into(),
        credential,
        address: String::new(),
        action: String::new(),
        scope: Scope::CLUSTER,
        detail: String::new(),
        outcome: String::new(),
    }
}

fn entry(state: &State, time: Time, command: Command) -> Entry {
    Entry {
        index: state.index + 1,
        time,
        request: None,
        actor: "ada".into(),
        command,
    }
}

#[test]
fn a_role_follows_from_the_grant_the_protection_and_the_limit_of_the_token() {
    for (granted, limit, expected) in [
        ("developer *", None, "developer developer viewer developer"),
        ("developer shop", None, "- developer viewer developer"),
        ("developer shop/prod", None, "- - developer -"),
        ("deployer */prod", None, "- - deployer -"),
        ("admin shop", None, "- admin admin admin"),
        (
            "admin *",
            Some("deployer shop"),
            "- deployer viewer deployer",
        ),
        ("viewer shop", Some("admin */staging"), "- - - viewer"),
        ("admin */qa", None, "- - - -"),
    ] {
        let mut checked = cluster();
        let credential = Credential::Token(add_user(&mut checked, TokenKind::Api, granted, limit));
        let prod = Scope::parse("shop/prod").unwrap().key().unwrap();
        checked.state.environments[&prod].settings.protected = true;
        let ada = Principal::new(&checked.state, &credential, Time(0)).unwrap();
        let roles = ["*", "shop", "shop/prod", "shop/staging"].map(|scope| {
            let highest = Role::ALL
                .into_iter()
                .rfind(|role| ada.has(*role, &Scope::parse(scope).unwrap()));
            highest.map_or("-".to_owned(), |role| role.to_string())
        });
        assert_eq!(roles.join(" "), expected, "{granted}, limited to {limit:?}");
        assert_eq!(ada.sees(&app("shop")), expected != "- - - -", "{granted}");
        assert!(!ada.allows(&Need::SignIn));
    }
}

#[test]
fn a_login_lasts_while_it_is_used_but_at_most_a_year() {
    let mut checked = cluster();
    let id = add_user(&mut checked, TokenKind::Login, "viewer *", None);
    let is_valid = |state: &State, day| {
        Principal::new(state, &Credential::Token(id.clone()), Time(day * DAY)).is_ok()
    };
    assert!(is_valid(&checked.state, 29) && !is_valid(&checked.state, 30));
    for day in (20..400).step_by(20) {
        checked
            .commit(
                Time(day * DAY),
                TokenChange::RecordUse(vec![id.clone()]).into(),
            )
            .unwrap();
        assert_eq!(is_valid(&checked.state, day), day < 365, "day {day}");
    }
}

#[test]
fn an_expiring_token_is_reported_once() {
    let mut checked = cluster();
    add_user(&mut checked, TokenKind::Api, "viewer *", None);
    for (day, reports) in [(82, 0), (83, 1), (84, 1)] {
        checked
            .commit(Time(day * DAY), TokenChange::ReportExpiring.into())
            .unwrap();
        assert_eq!(
            checked
                .state
                .events
                .values()
                .filter(|it| it.type_name == "token.expiring")
                .count(),
            reports
        );
    }
}

#[test]
fn a_command_that_was_checked_before_a_revocation_is_rejected_and_recorded() {
    let mut checked = cluster();
    let id = add_user(&mut checked, TokenKind::Api, "admin *", None);
    checked
        .commit(Time(0), TeamChange::RemoveUser("ada".into()).into())
        .unwrap();
    let state = &mut checked.state;
    let create = entry(
        state,
        Time(0),
        Command::CreateApp {
            name: "late".to_owned(),
        },
    );
    let provenance = Provenance {
        fingerprint: None,
        audit: Some(record(Credential::Token(id))),
    };
    assert_eq!(
        state.apply_request(create, provenance).unwrap_err().code,
        Code::Unauthenticated
    );
    assert_eq!(
        (state.apps.len(), &*state.audit.tail[&1].outcome),
        (1, "UNAUTHENTICATED")
    );
}

#[test]
fn segments_stay_for_400_days_unless_the_log_is_full() {
    let mut state = cluster().state;
    let mut pack = |day: u64, bytes: usize| {
        let until = Time(day * DAY);
        state
            .apply(entry(&state, until, record(Credential::Anonymous).into()))
            .unwrap();
        let last = state.audit.last_sequence();
        let command = Command::PackAudit(Segment {
            first: last,
            last,
            until,
            packed: vec![0; bytes].into(),
        });
        state.apply(entry(&state, until, command.clone())).unwrap();
        assert_eq!(
            state.apply(entry(&state, until, command)).unwrap_err().code,
            Code::Stale
        );
        (
            state.audit.segments.len(),
            state
                .events
                .values()
                .any(|it| it.type_name == "audit.truncated"),
        )
    };
    assert_eq!(
        [pack(0, 1), pack(400, 1), pack(401, 1)],
        [(1, false), (2, false), (2, false)]
    );
    assert_eq!(pack(402, audit::MAX_BYTES - 1), (2, true));
}

#[test]
fn repeats_are_merged_and_dropped_events_are_reported() {
    const FAILED: &str = "The audit log is full, and its oldest records were deleted";
    let mut state = cluster().state;
    let channel = Channel {
        format: Format::Slack,
        target: String::new(),
        secret: Vec::new(),
        scope: Scope::CLUSTER,
        topics: Topic::DEFAULTS.into(),
        allows_private: false,
        progress: Progress::default(),
        failure: None,
        revision: 0,
    };
    state
        .apply(entry(
            &state,
            Time(0),
            ChannelChange::Add("id".into(), channel.clone()).into(),
        ))
        .unwrap();
    let fail = |state: &mut State, times| {
        for _ in 0..times {
            let event = event::Event {
                sequence: state.next_event,
                at: state.now,
                type_name: "audit.truncated".to_owned(),
                environment: None,
                app: None,
                ..state.events.get_max().unwrap().1.as_ref().clone()
            };
            state.events.insert(event.sequence, event.into());
            state.next_event += 1;
        }
        while state.events.len() > event::KEPT {
            state.events = state.events.without_min().1;
        }
    };
    let mut progress = state.team.channels["id"].progress.clone();
    let mut titles = |state: &State, now| {
        Vec::from_iter(
            std::iter::from_fn(|| notifications::next(state, &channel, &mut progress, now))
                .map(|it| it.title),
        )
    };
    fail(&mut state, 4);
    assert_eq!(titles(&state, state.now), [FAILED]);
    let later = state.now.plus(MERGE_WINDOW);
    assert_eq!(
        titles(&state, later),
        [format!("{FAILED} (3 failures since the last notification)")]
    );
    assert!(titles(&state, later.plus(MERGE_WINDOW)).is_empty());

    let of_app = Channel {
        scope: (&app("shop")).into(),
        ..channel.clone()
    };
    assert_eq!(
        notifications::next(&state, &of_app, &mut Progress::default(), later),
        None
    );
    fail(&mut state, event::KEPT + 1);
    assert!(titles(&state, later)[0].contains("may be missing"));
}
