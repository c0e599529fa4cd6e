//! The password of a converted database whose app logs in as `app`, like fleet.
//!
//! The app has it in variables of its own, so the only source is the `POSTGRES_PASSWORD` of the
//! service. The server follows the release that is active or being promoted.

use super::Server;
use crate::{
    Rejection, State,
    app::{
        environment::{Loaded, Previous},
        rollout::Phase,
    },
    data::resource::{Password, Resource},
    ids::EnvironmentKey,
    process::replication::Mode,
    rejection::Code,
    rules::timers::active_release,
    state::replay::Old,
};

/// A password with these needs no escapes in a URL, in SQL or in a configuration file.
const SYMBOLS: &str = "-._~!*+=,";

pub(super) fn requirement() -> String {
    format!("the role app needs a POSTGRES_PASSWORD of letters, digits and {SYMBOLS}")
}

/// Returns the password with which the app logs in, if it chooses one.
#[must_use]
pub fn of_app(state: &State, resource: &Resource) -> Option<Password> {
    resource.definition.former_service.as_ref()?;
    if state.replays(Old::FIXED_PASSWORDS) || resource.temporary {
        return None;
    }
    let key = &resource.key.environment;
    let promoted = state.rollouts.get(key).and_then(|it| match it.phase {
        Phase::Rolling => it.incoming_key(),
        Phase::Reverting { .. } => it.outgoing_key(),
        _ => None,
    });
    let promoted = promoted.and_then(|it| state.loaded.get(&it));
    match promoted.or(active_release(state, key)) {
        Some(loaded) => in_release(state, resource, loaded),
        None => before_first_deploy(state, resource),
    }
}

/// Returns the password that the server must get now.
#[must_use]
pub fn due(state: &State, resource: &Resource) -> Option<Password> {
    let wanted = of_app(state, resource).filter(|it| *it != resource.password)?;
    // Before level 5, another value had no effect, and the app may not use it. So such a database
    // follows only from the next change on.
    let active = active_release(state, &resource.key.environment);
    let is_stale = resource.definition.fixed_password().is_some()
        && !resource.damage.refuses_login
        && active
            .and_then(|it| in_release(state, resource, it))
            .as_ref()
            == Some(&wanted);
    (!is_stale && can_change(state, resource)).then_some(wanted)
}

/// Returns a database to which the promotion in progress gives a password that `outgoing` lacks.
pub(crate) fn locks_out<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    outgoing: &Loaded,
) -> Option<&'a Resource> {
    state.visible_resources(key).find(|it| {
        of_app(state, it)
            .is_some_and(|new| in_release(state, it, outgoing).is_some_and(|old| old != new))
    })
}

/// Whether the servers of a resource can restart with another password.
pub(crate) fn can_change(state: &State, resource: &Resource) -> bool {
    resource.outage(state).is_none()
        && !resource.is_sealed
        && resource.replication.mode != Mode::Comparing
}

fn in_release(state: &State, resource: &Resource, loaded: &Loaded) -> Option<Password> {
    let mut converted = state.converted(&resource.key.environment, &loaded.manifest);
    let (service, _) = converted.find(|(_, it)| it.key == resource.key)?;
    Server::of_loaded(state, loaded, service.as_str())
        .ok()?
        .password()
}

/// A clone or an import can load its newest release, and run jobs of it, before any is active.
fn before_first_deploy(state: &State, resource: &Resource) -> Option<Password> {
    let key = &resource.key.environment;
    let environment = state.environments.get(key);
    let environment = environment.filter(|it| it.previous == Previous::Never)?;
    let release = state.releases.get(environment.newest_release.as_ref()?)?;
    let build = state.builds.get(release.build.as_ref()?)?;
    let manifest = build.manifest.interpolate(&release.variables).ok()?;
    let mut converted = state.converted(key, &manifest);
    let (service, _) = converted.find(|(_, it)| it.key == resource.key)?;
    let server = Server::new(build, &manifest, &release.variables, service.as_str());
    server.ok()?.password()
}

impl Server<'_> {
    fn variable_password(&self) -> Option<String> {
        self.variable("POSTGRES_USER").filter(|it| it == "app")?;
        self.variable("POSTGRES_PASSWORD")
    }

    /// Returns `None` if the app logs in with another role, or has no usable password.
    pub(super) fn password(&self) -> Option<Password> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || SYMBOLS.contains(c);
        let text = self.variable_password()?;
        text.chars().all(is_plain).then(|| Password::from(&*text))
    }

    /// # Errors
    /// If the release has a password that its database could not follow.
    pub(crate) fn check_password(&self) -> Result<(), Rejection> {
        if self.variable_password().is_some() && self.password().is_none() {
            let message = format!("resource {}: {}", self.name, requirement());
            return Err(Rejection::new(Code::InvalidValue, message)
                .hint("set another value, such as the output of: openssl rand -hex 16"));
        }
        Ok(())
    }
}
