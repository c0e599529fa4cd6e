//! `registries`: logins and mirrors for pulling images.

mod docker_config;

use fleet_proto::v1::registries_client::RegistriesClient;
use fleet_proto::v1::{AddRegistryRequest, ListRegistriesRequest, RemoveRegistryRequest};

use super::receipt;
use crate::args::{RegistryAdd, RegistryVerb};
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::{AddedRegistries, RegistryList};

pub(super) async fn run(session: &mut Session, verb: RegistryVerb) -> Result {
    match verb {
        RegistryVerb::List => list(session).await,
        RegistryVerb::Add(options) => add(session, options).await,
        RegistryVerb::Remove { server } => remove(session, server).await,
    }
}

async fn list(session: &mut Session) -> Result {
    let request = ListRegistriesRequest {
        stale: session.globals.stale,
    };
    let response = session.read(RegistriesClient::list, request).await?;
    let list = RegistryList::new(&response.registries);
    session.console.print(&list, RegistryList::text)
}

async fn add(session: &mut Session, options: RegistryAdd) -> Result {
    let mut notices = Vec::new();
    let requests = match &options.docker_config {
        Some(file) => docker_config::logins(&session.invocation, file.as_deref(), &mut notices)?,
        None => vec![request(session, options)?],
    };
    session.console.warnings(&notices);
    let mut added = Vec::new();
    for mut request in requests {
        request.request_id = request_id();
        let response = session.write(RegistriesClient::add, request).await?;
        let registry = response.registry.unwrap_or_default();
        let receipt = response.receipt.unwrap_or_default();
        session
            .console
            .line(&format!("Saved registry {}", registry.server))?;
        receipt::print_notices(session, &receipt);
        notices.extend(receipt.notices);
        added.push(registry);
    }
    let registries = RegistryList::new(&added);
    session.console.print_json(&AddedRegistries {
        registries,
        notices,
    })
}

fn request(session: &mut Session, options: RegistryAdd) -> Result<AddRegistryRequest> {
    let usage = "fleet registries add SERVER --username USER < FILE";
    let password = match options.username {
        Some(_) => session.read_secret("Password", usage)?,
        None => String::new(),
    };
    Ok(AddRegistryRequest {
        server: options.server.unwrap_or_default(),
        username: options.username.unwrap_or_default(),
        password,
        mirrors: options.mirrors,
        insecure: options.insecure.then_some(true),
        ..AddRegistryRequest::default()
    })
}

async fn remove(session: &mut Session, server: String) -> Result {
    let message = format!("Removed registry {server}");
    let request = RemoveRegistryRequest {
        request_id: request_id(),
        server,
    };
    let response = session.write(RegistriesClient::remove, request).await?;
    receipt::report(session, response.receipt, &message).await
}
