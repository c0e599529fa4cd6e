//! `sso`.

use fleet_proto::v1::{
    AddProviderRequest, ListProvidersRequest, Provider, RemoveProviderRequest,
    providers_client::ProvidersClient,
};

use crate::args::{SsoAdd, SsoVerb};
use crate::commands::receipt;
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::ProviderList;

pub(super) async fn run(session: &mut Session, verb: SsoVerb) -> Result {
    match verb {
        SsoVerb::List => {
            let request = ListProvidersRequest {
                stale: session.globals.stale,
            };
            let list = ProviderList::new(
                &session
                    .read(ProvidersClient::list, request)
                    .await?
                    .providers,
            );
            session.console.print(&list, ProviderList::text)
        }
        SsoVerb::Add(options) => add(session, options).await,
        SsoVerb::Remove { name } => {
            let (request_id, message) = (request_id(), format!("Removed provider {name}"));
            let response = session
                .write(
                    ProvidersClient::remove,
                    RemoveProviderRequest { request_id, name },
                )
                .await?;
            receipt::report(session, response.receipt, &message).await
        }
    }
}

async fn add(session: &mut Session, options: SsoAdd) -> Result {
    let request = AddProviderRequest {
        request_id: request_id(),
        client_secret: session.read_secret("Client secret", "fleet sso add ... < FILE")?,
        provider: Some(Provider {
            name: options.name,
            issuer: options.issuer.unwrap_or_default(),
            github: options.github,
            client_id: options.client_id,
            cluster_url: options.url.unwrap_or_default(),
            required_groups: options.require_group,
            redirect_url: String::new(),
        }),
    };
    let response = session.write_slowly(ProvidersClient::add, request).await?;
    let (provider, mut receipt) = (
        response.provider.unwrap_or_default(),
        response.receipt.unwrap_or_default(),
    );
    receipt.notices.push(format!(
        "the provider must allow the redirect URL {}",
        provider.redirect_url
    ));
    let message = format!(
        "Saved provider {}. Try it: fleet login {}",
        provider.name, provider.cluster_url
    );
    receipt::report(session, Some(receipt), &message).await
}
