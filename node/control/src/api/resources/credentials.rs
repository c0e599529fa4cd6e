//! The credentials of a resource that a developer can read.

use fleet_model::{
    State,
    data::resource::{Resource, credentials::Credentials},
    rules::write_only::Mask,
};
use fleet_proto::v1;

/// Returns the credentials that the services using a resource receive. They contain the resource's
/// host name if any of these services has its own network, as a container does, and otherwise its
/// address. If no service uses it, they contain the host name if the resource runs from an image.
/// Its port accepts only connections from its own node.
pub(super) fn credentials(state: &State, resource: &Resource) -> Option<Credentials> {
    let by_address = resource.credentials_by_address()?;
    let mut services = state.services_using(&resource.key).peekable();
    let by_name = match services.peek() {
        Some(_) => services.any(|(key, service)| state.has_own_network(key, service)),
        None => resource.definition.image.is_some(),
    };
    if by_name {
        return Some(resource.credentials_by_name());
    }
    Some(resource.credentials_on_loopback(&by_address.port))
}

pub(super) fn credentials_to_api(credentials: Credentials) -> v1::ResourceCredentials {
    v1::ResourceCredentials {
        url: credentials.url,
        user: credentials.user,
        password: credentials.password,
        host: credentials.host,
        port: credentials.port.parse().unwrap_or(0),
        database: credentials.database,
    }
}

/// Only a converted database can have a password that the app has chosen.
pub(super) fn is_write_only(state: &State, resource: &Resource) -> bool {
    resource.definition.former_service.is_some()
        && Mask::of(state, &resource.key.environment).covers(resource.required_password())
}
