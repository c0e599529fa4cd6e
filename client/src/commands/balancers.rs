//! `balancers`: the TCP and UDP ports of services.

use fleet_proto::v1::balancers_client::BalancersClient;
use fleet_proto::v1::{ListBalancersRequest, MoveBalancerRequest};

use super::receipt;
use crate::args::BalancerVerb;
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::BalancerList;

pub(super) async fn run(session: &mut Session, verb: BalancerVerb) -> Result {
    let (app, environment) = (session.app().await?, session.environment());
    match verb {
        BalancerVerb::List => {
            let stale = session.globals.stale;
            let request = ListBalancersRequest {
                app,
                environment,
                stale,
            };
            let response = session.read(BalancersClient::list, request).await?;
            let view = BalancerList::new(&response.ports);
            session.console.print(&view, BalancerList::text)?;
            if !session.console.is_json() {
                view.notes()
                    .iter()
                    .for_each(|note| session.console.eprintln(note));
            }
            Ok(())
        }
        BalancerVerb::Move { port, new_port } => {
            let message = format!("Moved port {port} to {new_port}");
            let request = MoveBalancerRequest {
                request_id: request_id(),
                app,
                environment,
                port,
                new_port: new_port.into(),
            };
            let response = session.write(BalancersClient::r#move, request).await?;
            receipt::report(session, response.receipt, &message).await
        }
    }
}
