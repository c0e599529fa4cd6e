//! What the removal of a user, a role, a token or a node names as still working.

use fleet_model::{
    Command, State, Time,
    cluster::node::Role as NodeRole,
    command::{
        ChannelChange, ClusterRecovery, NewAuthority, NewOperatorToken, NewToken, NodeChange,
        Rotation, Setting, TeamChange, TokenChange, TrustChange,
    },
    data::resource::Password,
    ids::NodeId,
    plan::Observations,
    status::{ProblemKind, remaining_access},
    team::channel::{Channel, Format, Progress, Topic},
    team::{Grant, Identity, Role, Scope, Token, TokenKind, UserKind},
    time::Millis,
};

use crate::common::{CheckedState, change, digest, environment, problem_of, registration, removal};

const NOW: Time = Time(1_000);

fn commit(checked: &mut CheckedState, command: impl Into<Command>) {
    checked.commit(NOW, command.into()).unwrap();
}

fn trust(change: TrustChange) -> Command {
    Command::Trust(Box::new(change))
}

fn authority() -> NewAuthority {
    NewAuthority {
        certificate: [1].into(),
        sealed_key: [1].into(),
    }
}

/// Four nodes, of which the last is only a worker.
fn nodes() -> (CheckedState, Vec<NodeId>) {
    let mut checked = CheckedState::new();
    let (id, name, domain) = ("id".into(), "main".into(), "localhost".into());
    commit(&mut checked, Command::InitCluster { id, name, domain });
    let (authority, operator) = (authority(), digest(1));
    commit(
        &mut checked,
        trust(TrustChange::Init {
            authority,
            operator,
        }),
    );
    for number in 1..=4 {
        let mut node = registration(number, (number == 1).then_some(1));
        node.roles
            .retain(|it| number < 4 || *it == NodeRole::Worker);
        commit(&mut checked, Command::RegisterNode(node));
    }
    let ids = checked.state.nodes.keys().copied().collect();
    (checked, ids)
}

/// The apps `blog` and `shop`, each with a sign-in and a channel, and a join token.
fn team() -> CheckedState {
    let (mut checked, _) = nodes();
    for app in ["blog", "shop"] {
        commit(
            &mut checked,
            Command::CreateApp {
                name: app.to_owned(),
            },
        );
        let (key, secret) = (
            environment(&format!("{app}/prod")),
            Password::from_random([1; 16]),
        );
        commit(
            &mut checked,
            Command::Set(Setting::SignIn(key, Some(secret))),
        );
        let channel = Channel {
            format: Format::Slack,
            target: format!("https://chat.test/{app}"),
            secret: Vec::new(),
            scope: Scope::parse(app).unwrap(),
            topics: Topic::DEFAULTS.into(),
            allows_private: false,
            progress: Progress::default(),
            failure: None,
            revision: 0,
        };
        commit(&mut checked, ChannelChange::Add(app.into(), channel));
    }
    let token = NewToken {
        id: "join".into(),
        digest: digest(2),
        roles: NodeRole::ALL.into(),
        uses: 1,
        ttl: Millis(60_000),
    };
    commit(&mut checked, trust(TrustChange::CreateToken(token)));
    checked
}

fn grant(role: Role, scope: &str) -> Grant {
    let scope = Scope::parse(scope).unwrap();
    Grant { role, scope }
}

fn add_user(checked: &mut CheckedState, name: &str, kind: UserKind, grant: Option<Grant>) {
    let (name, token) = (name.into(), None);
    commit(
        checked,
        TeamChange::AddUser {
            name,
            kind,
            grant,
            token,
        },
    );
}

/// Returns the command at the end of each line.
fn commands(lines: &[String]) -> Vec<&str> {
    Vec::from_iter(lines.iter().map(|it| it.rsplit_once(": fleet ").unwrap().1))
}

const LINKS: &str = "env sign-in prod on -a shop";
const CHANNEL: &str = "notifications remove shop";

#[test]
fn a_removal_names_what_the_lost_roles_could_set_up() {
    let of_admin = [
        "env sign-in prod on -a blog",
        LINKS,
        "notifications remove blog",
        CHANNEL,
        "node token revoke join",
        "cluster key rotate --compromised",
    ];
    for (role, scope, expected) in [
        (Role::Viewer, "*", &[][..]),
        (Role::Deployer, "shop", &[LINKS]),
        (Role::Admin, "shop/prod", &[LINKS]),
        (Role::Admin, "shop", &[LINKS, CHANNEL]),
        (Role::Admin, "*", &of_admin),
    ] {
        let mut checked = team();
        add_user(
            &mut checked,
            "bob",
            UserKind::Invited,
            Some(grant(role, scope)),
        );
        let lines = remaining_access::of_user(&checked.state, "bob", NOW);
        assert_eq!(commands(&lines), expected, "{role} on {scope}");
        assert!(!lines.concat().contains("chat.test"));
    }
}

#[test]
fn a_lower_role_names_only_what_no_other_grant_allows() {
    let mut checked = team();
    let admin = grant(Role::Admin, "shop");
    add_user(&mut checked, "bob", UserKind::Invited, Some(admin.clone()));
    let set =
        |state: &State, role| remaining_access::of_grant(state, "bob", &admin.scope, role, NOW);
    assert_eq!(commands(&set(&checked.state, Some(Role::Admin))), [""; 0]);
    assert_eq!(
        commands(&set(&checked.state, Some(Role::Deployer))),
        [CHANNEL]
    );
    assert_eq!(commands(&set(&checked.state, None)), [LINKS, CHANNEL]);

    let key = environment("shop/prod");
    assert_eq!(remaining_access::of_protection(&checked.state, &key), None);
    add_user(
        &mut checked,
        "bob",
        UserKind::Invited,
        Some(grant(Role::Deployer, "*")),
    );
    assert_eq!(commands(&set(&checked.state, None)), [CHANNEL]);
    let lines = Vec::from_iter(remaining_access::of_protection(&checked.state, &key));
    assert_eq!(commands(&lines), [LINKS]);
}

#[test]
fn the_roles_of_groups_count() {
    let mut checked = team();
    let (issuer, id) = ("https://id.test".to_owned(), "1".to_owned());
    add_user(
        &mut checked,
        "bob@id",
        UserKind::External(Identity { issuer, id }),
        None,
    );
    let mut state = checked.state;
    let team = std::sync::Arc::make_mut(&mut state.team);
    for app in ["blog", "shop"] {
        let grants = team.grants.entry(format!("group:id:{app}").into());
        grants.or_default().list.push(grant(Role::Deployer, app));
    }
    assert_eq!(remaining_access::of_provider(&state, "id", NOW).len(), 2);
    assert_eq!(remaining_access::of_user(&state, "bob@id", NOW).len(), 2);

    let session = Token {
        subjects: ["group:id:shop".into()].into(),
        ..Token::new(TokenKind::Session, "bob@id".into(), digest(3), NOW)
    };
    let team = std::sync::Arc::make_mut(&mut state.team);
    team.tokens.insert(session.id().into(), session.into());
    assert_eq!(
        commands(&remaining_access::of_user(&state, "bob@id", NOW)),
        [LINKS]
    );
}

#[test]
fn a_revoked_token_names_what_it_could_create() {
    let mut checked = team();
    add_user(
        &mut checked,
        "bob",
        UserKind::Invited,
        Some(grant(Role::Admin, "shop")),
    );
    let tokens = [
        ("a", TokenKind::Login, None),
        ("b", TokenKind::Api, Some(grant(Role::Deployer, "*"))),
    ];
    let [login, api] = tokens.map(|(digit, kind, limit)| {
        let digest = fleet_model::ids::Digest::parse(&digit.repeat(64)).unwrap();
        let token = Token {
            limit,
            ..Token::new(kind, "bob".into(), digest, NOW)
        };
        let id = token.id().to_owned();
        commit(&mut checked, TokenChange::Issue(token));
        id
    });
    let revoke = |id| remaining_access::of_token(&checked.state, id, NOW);
    assert_eq!(commands(&revoke(&api)), [LINKS]);
    assert_eq!(
        commands(&revoke(&login)),
        [&format!("token revoke {api}"), LINKS, CHANNEL]
    );
}

fn keys_note(checked: &CheckedState) -> String {
    let kind = ProblemKind::KeysOnRemovedNode;
    problem_of(&checked.state, &Observations::default(), kind).unwrap_or_default()
}

#[test]
fn the_keys_of_a_removed_control_node_are_noted_until_all_are_replaced() {
    let (mut checked, ids) = nodes();

    let mut recovered = checked.clone();
    let (log_epoch, survivor) = (1, ids[0]);
    commit(
        &mut recovered,
        Command::RecoverCluster(ClusterRecovery {
            log_epoch,
            survivor,
        }),
    );
    assert!(keys_note(&recovered).contains("(n2, n3)"));

    let warning = |at: usize| remaining_access::of_node(&checked.state.nodes[&ids[at]]);
    assert!(warning(2).contains("--compromised") && warning(3).contains("fleet env set"));
    commit(&mut checked, removal(ids[3]));
    commit(&mut checked, removal(ids[2]));
    commit(&mut checked, change(ids[1], NodeChange::Leave));
    commit(&mut checked, removal(ids[1]));
    for is_compromised in [false, true] {
        assert!(keys_note(&checked).contains("(n3)"));
        let (digest, sealed) = (digest(4), [4].into());
        let rotation = Rotation::ClusterKey {
            id: 1,
            stored_on: [ids[0]].into(),
            replacements: is_compromised
                .then(|| (NewOperatorToken { digest, sealed }, authority())),
        };
        commit(&mut checked, rotation);
    }
    assert_eq!(keys_note(&checked), "");
}
