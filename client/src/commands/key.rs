//! `key`: public keys for SSH and `git push`.

use fleet_proto::v1::keys_client::KeysClient;
use fleet_proto::v1::{
    AddKeyRequest, DescribeKeyRequest, HostKeyRequest, ListKeysRequest, RemoveKeyRequest,
};

use super::receipt;
use crate::args::{KeyAdd, KeyVerb};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::{HostKey, KeyList, KeyView};

const USAGE: &str = "fleet key add NAME < ~/.ssh/id_ed25519.pub";

pub(super) async fn run(session: &mut Session, verb: KeyVerb) -> Result {
    let stale = session.globals.stale;
    match verb {
        KeyVerb::Add(options) => add(session, options).await,
        KeyVerb::List => {
            let response = session.read(KeysClient::list, ListKeysRequest { stale });
            let list = KeyList::new(&response.await?.keys);
            session.console.print(&list, KeyList::text)
        }
        KeyVerb::Describe { name } => {
            let response = session.read(KeysClient::describe, DescribeKeyRequest { name, stale });
            let view = KeyView::from(&response.await?.key.unwrap_or_default());
            session.console.print(&view, KeyView::text)
        }
        KeyVerb::Remove { name } => {
            let (request_id, message) = (request_id(), format!("Removed key {name}"));
            let request = RemoveKeyRequest { request_id, name };
            let response = session.write(KeysClient::remove, request).await?;
            receipt::report(session, response.receipt, &message).await
        }
        KeyVerb::Host => {
            let view = HostKey::new(session.read(KeysClient::host, HostKeyRequest {}).await?);
            session.console.print(&view, HostKey::text)
        }
    }
}

async fn add(session: &mut Session, options: KeyAdd) -> Result {
    let (name, mut environments) = (options.name, options.environments);
    environments.extend(session.globals.env.clone());
    for environment in &mut environments {
        if !environment.contains('/') {
            *environment = format!("{}/{environment}", session.app().await?);
        }
    }
    let places = environments.join(", ");
    let request = AddKeyRequest {
        request_id: request_id(),
        name: name.clone(),
        user: options.user.unwrap_or_default(),
        public_key: read_public_key(session)?,
        no_shell: options.no_shell,
        no_push: options.no_push,
        environments,
    };
    let response = session.write(KeysClient::add, request).await?;
    let message = match (places.as_str(), response.user.as_str()) {
        ("", "") => format!("Added key {name} for all environments of all apps"),
        (_, "") => format!("Added key {name} for {places}"),
        ("", user) => format!("Added key {name} with the roles of {user}"),
        (_, user) => format!("Added key {name} with the roles of {user} in {places}"),
    };
    receipt::report(session, response.receipt, &message).await
}

fn read_public_key(session: &mut Session) -> Result<String> {
    if session.console.stdin_is_terminal {
        let prompt = "Paste the public key, then press Enter and Ctrl-D:";
        session.console.eprintln(prompt);
    }
    let text = session.console.read_all()?;
    // Checked in the client, so that a private key never leaves this machine.
    if text.contains("PRIVATE KEY") || text.contains("PuTTY-User-Key-File") {
        return Err(Failure::usage("this is a private key; use the public key").hint(USAGE));
    }
    if text.trim().is_empty() {
        return Err(Failure::usage("no public key on standard input").hint(USAGE));
    }
    Ok(text)
}
