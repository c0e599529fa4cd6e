//! Decodes a message to the supervisor and executes its request. A call is one request with its
//! reply; its number pairs the two.

use fleet_local::clock::BootTime;
use fleet_wire::Wire as _;

use super::{
    super::{
        clock::Now,
        listeners,
        process::Caller,
        protocol::{Header, Refusal, Refused, Request, Response, Version, refuse},
        table::{OutgoingMessage, Table},
    },
    connections::Connections,
};

pub(super) fn dispatch(
    table: &mut Table,
    connections: &mut Connections,
    connection: u64,
    message: &[u8],
    now: Now,
) {
    let call = match Header::decode(message) {
        Ok(header) => header.number,
        Err(error) => {
            tracing::warn!(%error, "a client sent an invalid message");
            return connections.close(connection, &mut table.poll);
        }
    };
    let caller = Caller { connection, call };
    // An unknown request, as from a newer version of the agent, gets a refusal, and the connection
    // stays usable.
    let request = Request::decode(message)
        .map_err(|error| invalid(format!("invalid or unknown request: {error}")));
    // `Watch` subscribes the connection to process events.
    if request == Ok(Request::Watch) {
        connections.watch(connection);
    }
    let response = request.and_then(|request| execute(table, request, caller, now));
    if let Some(response) = response.unwrap_or_else(|refused| Some(Response::Refused(refused))) {
        table.outbox.push(OutgoingMessage::Reply(caller, response));
    }
}

/// Executes a request. Returns `None` if the process table sends the reply itself, possibly later.
fn execute(
    table: &mut Table,
    request: Request,
    caller: Caller,
    now: Now,
) -> Result<Option<Response>, Refused> {
    Ok(match request {
        Request::Ping => Some(Response::Pong(Version {
            version: fleet_local::version::get().to_owned(),
            pid: std::process::id(),
            capabilities: table.capabilities.clone(),
        })),
        Request::Listen { name, address } => Some(listen(table, &name, &address)?),
        Request::CloseListener { name } => {
            table.close_listener(&name)?;
            Some(Response::Done)
        }
        Request::Start { spec } => {
            table.start(spec.validate().map_err(invalid)?, caller, now);
            None
        }
        Request::Replace { old, spec } => {
            table.replace(&old, spec.validate().map_err(invalid)?, caller, now);
            None
        }
        Request::List => Some(Response::Processes {
            processes: table.list(),
        }),
        Request::Stop { id, grace } => {
            table.stop(&id, grace, caller, now);
            None
        }
        Request::Forget { id, keep_logs } => {
            table.forget(&id, keep_logs)?;
            Some(Response::Done)
        }
        Request::Watch => Some(Response::Done),
        Request::Usage { ids } => Some(Response::Usages {
            usages: table.usage(&ids),
        }),
        Request::Memory { ids } => Some(Response::Memory {
            memory: table.memory(&ids),
        }),
        Request::Prioritise { processes } => {
            processes
                .iter()
                .for_each(|(id, it)| table.set_priority(id, *it));
            Some(Response::Done)
        }
        Request::Note { id, words } => {
            table.note(&id, &words, now);
            Some(Response::Done)
        }
        Request::Renew {
            until_boot_ms,
            fenced,
        } => {
            table.renew(BootTime(until_boot_ms), fenced, now)?;
            Some(Response::Done)
        }
        Request::Freeze { claim } => {
            table.freeze(&[claim], false, caller.connection, now)?;
            Some(Response::Done)
        }
        Request::FreezeBriefly { claims } => {
            table.freeze(&claims, true, caller.connection, now)?;
            Some(Response::Done)
        }
        Request::FencedUsers { claims } => Some(Response::Pids {
            pids: table.fenced_users(&claims)?,
        }),
        Request::Thaw => {
            table.thaw(caller.connection)?;
            Some(Response::Done)
        }
        Request::ShutDown { grace } => {
            table.shut_down(Some(grace), Some(caller), now);
            None
        }
    })
}

fn listen(table: &mut Table, name: &str, address: &str) -> Result<Response, Refused> {
    // Names are joined with ':' in LISTEN_FDNAMES.
    if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Err(invalid(format!(
            "listener name {name:?} must consist of letters, digits and '-'"
        )));
    }
    let address = address
        .parse()
        .map_err(|_| invalid(format!("{address:?} is not ip:port")))?;
    match table.listeners.listen(name, address) {
        Ok(bound) => Ok(Response::Listening {
            address: bound.to_string(),
        }),
        Err(error) => {
            let kind = match error {
                listeners::Error::Overlaps { .. } => Refusal::Conflict,
                listeners::Error::Bind { .. } => Refusal::Address,
                listeners::Error::Record(_) => Refusal::Internal,
            };
            Err(refuse(kind, error.to_string()))
        }
    }
}

fn invalid(error: impl ToString) -> Refused {
    refuse(Refusal::Invalid, error.to_string())
}
