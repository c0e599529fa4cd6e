//! The call of the public API for each remedy.

use fleet_model::{Remedy, ids::EnvironmentKey};
use fleet_proto::v1::ErrorAction;

#[rustfmt::skip]
pub(super) fn of(remedy: &Remedy) -> ErrorAction {
    let call = |label: &str, method: &str, fields: &[(&str, &str)]| ErrorAction {
        label: label.to_owned(),
        command: remedy.to_string(),
        method: method.to_owned(),
        request: fields.iter().map(|&(field, value)| (field.into(), value.into())).collect(),
    };
    let call_in = |key: &EnvironmentKey, label: &str, method, fields: &[(&str, &str)]| {
        let target = [("app", key.app.as_str()), ("environment", key.name.as_str())];
        call(label, method, &[&target[..], fields].concat())
    };
    let rename = |key, method, old: &str, new: &str| {
        call_in(key, &format!("Rename {old} to {new}"), method, &[("name", old), ("new_name", new)])
    };
    match remedy {
        Remedy::ResumeCluster => call("Resume the cluster", "Cluster/Resume", &[]),
        Remedy::CreateApp(app) => call("Create the app", "Apps/Create", &[("name", app.as_str())]),
        Remedy::UnlockApp(app) => call("Unlock the app", "Apps/SetLocked", &[("app", app.as_str())]),
        Remedy::UnblockUser(name) => call("Unblock the user", "Users/Unblock", &[("name", name)]),
        Remedy::Unprotect(key) => call_in(key, "Turn protection off", "Environments/SetProtected", &[]),
        Remedy::CancelRollout(key) => call_in(key, "Cancel the rollout", "Apps/Cancel", &[]),
        Remedy::CancelRestore(key) => call_in(key, "Cancel the restore", "Snapshots/CancelRestore", &[]),
        Remedy::StopJob(app, id) => call("Stop the process", "Processes/Stop", &[("app", app.as_str()), ("id", id)]),
        Remedy::Load(key, id) => call_in(key, "Load the release", "Environments/Load", &[("release", id)]),
        Remedy::Unload(key, id) => call_in(key, "Unload the release", "Environments/Unload", &[("release", id)]),
        Remedy::Activate(key, id) => call_in(key, "Activate the release", "Environments/Activate", &[("release", id)]),
        Remedy::Promote(key, id) => call_in(key, "Deploy the release", "Releases/Promote", &[("release", id)]),
        Remedy::RenameVolume(key, old, new) => rename(key, "Volumes/Rename", old, new),
        Remedy::RenameResource(key, old, new) => rename(key, "Resources/Rename", old, new),
    }
}

#[cfg(test)]
mod tests {
    use fleet_model::{
        Rejection, State,
        command::Code,
        ids::{AppName, EnvironmentName},
        rules::reference::unknown_app,
    };
    use fleet_proto::v1::ErrorDetail;
    use fleet_wire::Wire as _;
    use prost::Message as _;
    use prost_reflect::{DescriptorPool, DynamicMessage};

    use super::*;
    use crate::errors::rejected;

    fn detail(rejection: Rejection) -> ErrorDetail {
        ErrorDetail::decode(rejected(rejection).details()).unwrap()
    }

    /// Each remedy with its command.
    #[rustfmt::skip]
    fn remedies() -> [(Remedy, &'static str); 14] {
        let app = || AppName::parse("shop").unwrap();
        let key = || EnvironmentKey { app: app(), name: EnvironmentName::parse("prod").unwrap() };
        [
            (Remedy::ResumeCluster, "fleet cluster resume"),
            (Remedy::CreateApp(app()), "fleet apps create shop"),
            (Remedy::UnlockApp(app()), "fleet apps unlock shop"),
            (Remedy::UnblockUser("ada@sso".into()), "fleet user unblock ada@sso"),
            (Remedy::Unprotect(key()), "fleet env protected prod off -a shop"),
            (Remedy::CancelRollout(key()), "fleet apps cancel -e prod -a shop"),
            (Remedy::CancelRestore(key()), "fleet snapshot restore --cancel -e prod -a shop"),
            (Remedy::StopJob(app(), "web-7".into()), "fleet ps stop web-7 -a shop"),
            (Remedy::Load(key(), "v1".into()), "fleet env prod load v1 -a shop"),
            (Remedy::Unload(key(), "v1".into()), "fleet env prod unload v1 -a shop"),
            (Remedy::Activate(key(), "v1".into()), "fleet env prod activate v1 -a shop"),
            (Remedy::Promote(key(), "v1".into()), "fleet promote v1 -e prod -a shop"),
            (Remedy::RenameVolume(key(), "web:/a b".into(), "c".into()), "fleet volumes rename 'web:/a b' c -e prod -a shop"),
            (Remedy::RenameResource(key(), "old".into(), "new".into()), "fleet resources rename old new -e prod -a shop"),
        ]
    }

    #[test]
    fn every_remedy_is_a_valid_call_with_the_names_in_its_command() {
        let pool = DescriptorPool::decode(fleet_proto::V1_DESCRIPTORS).unwrap();
        for (remedy, command) in remedies() {
            let detail = detail(Rejection::new(Code::InUse, "no").remedy("first", remedy));
            assert_eq!(detail.hint, format!("first: {command}"));
            let [action] = &detail.actions[..] else {
                panic!("{detail:?}");
            };
            assert_eq!(action.command, command);
            assert!(action.request.values().all(|name| command.contains(name)));
            let (service, name) = action.method.split_once('/').unwrap();
            let service = pool.get_service_by_name(&format!("fleet.v1.{service}"));
            let service = service.unwrap();
            let method = service.methods().find(|method| method.name() == name);
            let request = serde_json::json!(action.request);
            DynamicMessage::deserialize(method.unwrap().input(), &request).unwrap();
        }
    }

    /// A replica of 0.5.0 stores the rejection without its remedies.
    #[test]
    fn a_remedy_is_stored_but_not_hashed() {
        let plain = Rejection::new(Code::InUse, "no");
        for (remedy, _) in remedies() {
            let typed = plain.clone().remedy("", remedy);
            assert_eq!(typed.encode_for_hash(), plain.encode_for_hash());
            assert_eq!(Rejection::decode(&typed.encode()).unwrap(), typed);
        }
    }

    #[test]
    fn text_in_a_name_does_not_become_an_action() {
        let actions = |name| detail(unknown_app(&State::genesis(), name)).actions;
        assert_eq!(actions("shop")[0].request["name"], "shop");
        for name in [
            "x; fleet cluster resume",
            "x, fleet apps unlock shop",
            "--help",
        ] {
            assert_eq!(actions(name), [], "{name}");
        }
    }

    #[test]
    fn another_hint_withdraws_the_remedy() {
        let paused = Rejection::new(Code::NotReady, "no").remedy("", Remedy::ResumeCluster);
        assert_eq!(detail(paused.hint("fleet cluster resume")).actions, []);
    }
}
