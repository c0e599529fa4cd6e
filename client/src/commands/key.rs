//! `key`: public keys for SSH and `git push`.

use fleet_proto::v1::{self, keys_client::KeysClient};

use super::receipt;
use crate::args::{KeyAdd, KeyVerb};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::session::Session;
use crate::view::{HostKey, KeyList, KeyView};

const USAGE: &str = "fleet key add NAME < ~/.ssh/id_ed25519.pub";

pub(super) async fn run(session: &mut Session, verb: KeyVerb) -> Result<(), Failure> {
    let stale = session.globals.stale;
    match verb {
        KeyVerb::Add(options) => add(session, options).await,
        KeyVerb::List => {
            let call = |c, r| async move { KeysClient::new(c).list(r).await };
            let response = session.read(v1::ListKeysRequest { stale }, call).await?;
            session
                .console
                .result(&KeyList::new(response.keys), KeyList::text)
        }
        KeyVerb::Describe { name } => {
            let call = |c, r| async move { KeysClient::new(c).describe(r).await };
            let response = session
                .read(v1::DescribeKeyRequest { name, stale }, call)
                .await?;
            let view = KeyView::new(response.key.unwrap_or_default());
            session.console.result(&view, KeyView::text)
        }
        KeyVerb::Remove { name } => {
            let message = format!("Removed key {name}");
            let request_id = Connection::request_id();
            let call = |c, r| async move { KeysClient::new(c).remove(r).await };
            let response = session
                .write(v1::RemoveKeyRequest { request_id, name }, call)
                .await?;
            receipt::tell(session, response.receipt, |_| message).await
        }
        KeyVerb::Host => {
            let call = |c, r| async move { KeysClient::new(c).host(r).await };
            let response = session.read(v1::HostKeyRequest {}, call).await?;
            session
                .console
                .result(&HostKey::new(response), HostKey::text)
        }
    }
}

async fn add(session: &mut Session, options: KeyAdd) -> Result<(), Failure> {
    let mut environments = options.ssh_allow_environments;
    let name = options
        .name
        .or_else(|| environments.pop().filter(|_| !environments.is_empty()));
    let name = name.ok_or_else(|| Failure::usage("the key needs a name").hint(USAGE))?;
    let no_shell = options.no_shell || (options.restrict_ssh && environments.is_empty());
    environments.extend(options.environments);
    environments.extend(session.globals.env.clone());
    for environment in &mut environments {
        if !environment.contains('/') {
            *environment = format!("{}/{environment}", session.app().await?);
        }
    }
    let message = if environments.is_empty() {
        format!("Added key {name} for all environments of all apps")
    } else {
        format!("Added key {name} for {}", environments.join(", "))
    };
    let request = v1::AddKeyRequest {
        request_id: Connection::request_id(),
        name,
        public_key: read_public_key(session)?,
        no_shell,
        no_push: options.no_push,
        environments,
    };
    let call = |c, r| async move { KeysClient::new(c).add(r).await };
    let response = session.write(request, call).await?;
    receipt::tell(session, response.receipt, |_| message).await
}

fn read_public_key(session: &mut Session) -> Result<String, Failure> {
    if session.console.input_is_terminal {
        session
            .console
            .remark("Paste the public key, then press Enter and Ctrl-D:");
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
