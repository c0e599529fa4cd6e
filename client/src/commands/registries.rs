//! `registries`: logins and mirrors for pulling images.

mod docker_config;

use fleet_proto::v1::registries_client::RegistriesClient;
use fleet_proto::v1::{AddRegistryRequest, ListRegistriesRequest, RemoveRegistryRequest};

use super::receipt;
use crate::args::{RegistryAdd, RegistryVerb};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::EchoOff;
use crate::session::Session;
use crate::view::{AddedRegistries, RegistryList};

pub(super) async fn run(session: &mut Session, verb: RegistryVerb) -> Result<(), Failure> {
    match verb {
        RegistryVerb::List => list(session).await,
        RegistryVerb::Add(options) => add(session, options).await,
        RegistryVerb::Remove { server } => remove(session, server).await,
    }
}

async fn list(session: &mut Session) -> Result<(), Failure> {
    let question = ListRegistriesRequest {
        stale: session.globals.stale,
    };
    let answer = session
        .read(question, |c, r| async move {
            RegistriesClient::new(c).list(r).await
        })
        .await?;
    let list = RegistryList::new(answer.registries);
    session.console.result(&list, RegistryList::text)
}

async fn add(session: &mut Session, options: RegistryAdd) -> Result<(), Failure> {
    let mut notices = Vec::new();
    let requests = match &options.docker_config {
        Some(file) => docker_config::logins(&session.surroundings, file.as_deref(), &mut notices)?,
        None => vec![request(session, options, &mut notices)?],
    };
    if !session.console.is_json() {
        for warning in &notices {
            session.console.remark(&format!("warning: {warning}"));
        }
    }
    let mut added = Vec::new();
    for mut request in requests {
        request.request_id = Connection::request_id();
        let answer = session
            .write(request, |c, r| async move {
                RegistriesClient::new(c).add(r).await
            })
            .await?;
        let registry = answer.registry.unwrap_or_default();
        let receipt = answer.receipt.unwrap_or_default();
        session
            .console
            .line(&format!("Saved registry {}", registry.server))?;
        if !session.console.is_json() {
            receipt::notices(session, &receipt);
        }
        notices.extend(receipt.notices);
        added.push(registry);
    }
    let registries = RegistryList::new(added);
    session.console.document(&AddedRegistries {
        registries,
        notices,
    })
}

fn request(
    session: &mut Session,
    options: RegistryAdd,
    warnings: &mut Vec<String>,
) -> Result<AddRegistryRequest, Failure> {
    let username = options.username.or(options.user);
    let password = match options.password {
        Some(password) => {
            warnings.push(
                "a password on the command line is visible in the process list and the shell \
                 history; use --username and give the password on standard input"
                    .to_owned(),
            );
            password
        }
        None if username.is_some() => read_password(session)?,
        None => String::new(),
    };
    Ok(AddRegistryRequest {
        server: options.server.unwrap_or_default(),
        username: username.unwrap_or_default(),
        password,
        mirrors: options.mirrors,
        insecure: options.insecure.then_some(true),
        ..AddRegistryRequest::default()
    })
}

fn read_password(session: &mut Session) -> Result<String, Failure> {
    let text = if session.console.input_is_terminal {
        let _echo_off = EchoOff::begin();
        session.console.remark_part("Password: ");
        let line = session.console.read_line();
        session.console.remark("");
        line?
    } else {
        // The key of a service account has several lines.
        session.console.read_all()?
    };
    let password = text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        return Err(Failure::usage("no password on standard input")
            .hint("fleet registries add SERVER --username USER < FILE"));
    }
    Ok(password.to_owned())
}

async fn remove(session: &mut Session, server: String) -> Result<(), Failure> {
    let message = format!("Removed registry {server}");
    let command = RemoveRegistryRequest {
        request_id: Connection::request_id(),
        server,
    };
    let answer = session
        .write(command, |c, r| async move {
            RegistriesClient::new(c).remove(r).await
        })
        .await?;
    receipt::tell(session, answer.receipt, |_| message).await
}
