//! Sets and replaces the password of a resource.

use std::sync::Arc;

use super::{process, put, record, record_as};
use crate::{
    Rejection, State,
    cluster::event,
    data::resource::{Password, Resource, ResourceKey},
    ids::EnvironmentKey,
    rejection::Code,
    rules::conversion::password,
    state::replay::Old,
};

/// Asks the leader for another password. The command has none, so that a client can repeat it.
pub(super) fn rotate(
    state: &mut State,
    key: &ResourceKey,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let (mut resource, name) = (state.resource(key)?.clone(), &key.name);
    if !resource.has_password() {
        let message = format!("resource {name} has no password that fleet can change");
        return Err(Rejection::new(Code::Unsupported, message));
    }
    refuse_if_chosen_by_app(state, &resource)?;
    if !password::can_change(state, &resource) {
        let message = format!(
            "resource {name} {}",
            resource.reason(state).unwrap_or_default()
        );
        return Err(Rejection::new(Code::NotReady, message).hint("try again when it is running"));
    }
    resource.is_rotating = true;
    record_as(
        state,
        &resource,
        actor,
        event::resource::rotated("gets a new password"),
    );
    put(state, resource);
    Ok(())
}

/// A generated password would lock the app out. If SQL has already done that, a rotation sets the
/// password of the app again.
fn refuse_if_chosen_by_app(state: &State, resource: &Resource) -> Result<(), Rejection> {
    let is_chosen = if state.replays(Old::FIXED_PASSWORDS) {
        resource.definition.fixed_password().is_some()
    } else {
        password::of_app(state, resource).is_some() && !resource.damage.refuses_login
    };
    if !is_chosen {
        return Ok(());
    }
    let ResourceKey { environment, name } = &resource.key;
    let message = format!("the app has the password of resource {name} in its own variables");
    Err(Rejection::new(Code::Unsupported, message).hint(format!(
        "give POSTGRES_PASSWORD of its service and the clients a new value, such as with fleet env set \
         --secret NAME=VALUE --promote {}; the database gets it with that deploy",
        environment.flags()
    )))
}

/// Gives the converted databases the passwords of a promotion, before its first process starts.
pub(in crate::command) fn follow_release(state: &mut State, environment: &EnvironmentKey) {
    let before = state.clone();
    for resource in before.visible_resources(environment) {
        if let Some(new) = password::due(&before, resource) {
            set(state, &resource.key, new);
        }
    }
}

/// A restart also ends the sessions that have used the old password.
pub(super) fn set(state: &mut State, key: &ResourceKey, new: Password) -> Option<()> {
    let mut resource = state.resources.get(key)?.clone();
    let follows =
        !resource.needs_password() && password::due(state, &resource).as_ref() == Some(&new);
    if !(follows || resource.needs_password() || resource.is_rotating) {
        return None;
    }
    resource.password = new;
    if std::mem::take(&mut resource.is_rotating) || follows {
        (resource.rotation, resource.damage.refuses_login) = (state.index, false);
        resource.definition.forget_password();
        for instance in resource.instances_mut() {
            instance.stop("its password has changed");
        }
        process::restart_users(state, key, |_, _, _| true);
        // A restore of the last backup would bring the old password back.
        if let Some(offsite) = &mut state.backups.offsite {
            offsite.request = state.index;
        }
    }
    if follows {
        let event = event::resource::rotated("gets the password in POSTGRES_PASSWORD");
        record(state, &resource, event);
    }
    put(state, resource);
    Some(())
}
