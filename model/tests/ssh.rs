//! SSH keys and their restrictions.

use fleet_model::{
    Command, Time,
    cluster::ssh::{Denied, Destination, SshKey},
    command::{Code, KeyChange},
};

use crate::{
    access::cluster,
    common::{CheckedState, app, environment},
};

/// Returns a key with shell and push access. `only` restricts it to one `APP/ENV`.
fn key(name: &str, fingerprint: &str, only: Option<&str>) -> SshKey {
    SshKey {
        name: name.into(),
        fingerprint: fingerprint.into(),
        shell: true,
        push: true,
        environments: only.map(|name| [environment(name)].into()),
        ..SshKey::default()
    }
}

fn add(checked: &mut CheckedState, key: SshKey) -> Result<(), Code> {
    let outcome = checked.commit(Time(0), Command::Key(KeyChange::Add(key)));
    outcome.map(drop).map_err(|rejection| rejection.code)
}

/// Logs in with the key whose fingerprint is "a". `user` is the SSH user name, which selects the
/// destination: `ENV.APP` or `SERVICE.ENV.APP`.
fn log_in(checked: &CheckedState, user: &str) -> Result<Destination, Denied> {
    checked
        .state
        .authorize_ssh("a", user, [192, 0, 2, 1].into())
}

#[test]
fn duplicates_invalid_names_and_unknown_environments_are_rejected() {
    let mut checked = cluster();
    add(&mut checked, key("alice", "a", None)).unwrap();
    for (key, code) in [
        (key("alice", "b", None), Code::AlreadyExists),
        (key("bob", "a", None), Code::AlreadyExists),
        (key("", "b", None), Code::InvalidName),
        (key("bob\x1b[2J", "b", None), Code::InvalidName),
        (key(&"b".repeat(65), "b", None), Code::InvalidName),
        (key("bob", "b", Some("shop/qa")), Code::UnknownEnvironment),
    ] {
        assert_eq!(add(&mut checked, key), Err(code));
    }
}

#[test]
fn a_key_without_shell_access_can_only_push() {
    let mut checked = cluster();
    let key = SshKey {
        shell: false,
        ..key("ci", "a", Some("shop/prod"))
    };
    assert!(key.may_push(&app("shop")) && !key.may_push(&app("blog")));
    add(&mut checked, key).unwrap();
    assert!(matches!(
        log_in(&checked, "prod.shop"),
        Err(Denied::Restricted { .. })
    ));
}

#[test]
fn a_restricted_key_has_no_access_to_a_later_app_with_the_same_name() {
    let mut checked = cluster();
    add(&mut checked, key("alice", "a", Some("shop/prod"))).unwrap();
    assert_eq!(log_in(&checked, "www.prod.shop").unwrap().target, "www");
    for user in ["staging.shop", "missing.shop"] {
        assert!(matches!(
            log_in(&checked, user),
            Err(Denied::Restricted { .. })
        ));
    }
    for command in [
        Command::DeleteApp { app: app("shop") },
        Command::CreateApp {
            name: "shop".into(),
        },
    ] {
        checked.commit(Time(0), command).unwrap();
    }
    assert!(matches!(
        log_in(&checked, "prod.shop"),
        Err(Denied::Restricted { .. })
    ));
    assert!(!checked.state.ssh_keys["a"].may_push(&app("shop")));
}
