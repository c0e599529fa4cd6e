//! Serves the requests that ingresses pass on from the host of the dashboard.
//!
//! `fleet_dashboard` gets only a connection to the public API, without the certificate of the
//! ingress, so it can do nothing that the token of its client cannot.

use std::{convert::Infallible, net::IpAddr, sync::Arc};

use fleet_dashboard::{Site, Transport};
use fleet_model::rules::dashboard;
use fleet_proto::web;
use http::{Request, Response};
use tokio::sync::Semaphore;
use tonic::{Code, Status, body::Body};
use tower::ServiceExt as _;

use crate::{
    api::{self, Gate},
    auth::access_control::AccessControl,
    context::Context,
    errors::{unavailable, with_reason},
    urls,
};

pub(crate) async fn serve(
    context: Arc<Context>,
    request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let is_head = request.method() == http::Method::HEAD;
    let response = match site(context, &request) {
        Ok(site) => site.serve(request).await,
        Err(status) => fleet_dashboard::refusal(&status),
    };
    Ok(response.map(|body| if is_head { Body::empty() } else { body }))
}

fn site(context: Arc<Context>, request: &Request<Body>) -> Result<Site, Status> {
    let state = context.local_state();
    if !context.is_own_cluster(&state) {
        return Err(unavailable("this node is starting"));
    }
    let address = request
        .headers()
        .get(web::CLIENT)
        .and_then(|it| it.to_str().ok()?.parse::<IpAddr>().ok());
    let address =
        address.ok_or_else(|| Status::invalid_argument("the client's address is missing"))?;
    if !dashboard::networks(&state)
        .iter()
        .any(|it| it.contains(address))
    {
        let message = format!("the dashboard is closed to {address}");
        return Err(with_reason(
            Code::PermissionDenied,
            "PERMISSION_DENIED",
            message,
            "see: fleet dashboard allow",
        ));
    }
    let url = urls::dashboard(&state.cluster.domain, &context.node.settings);
    // The ingress limits the requests of each address.
    let client = fleet_trust::Caller {
        address: (address, 0).into(),
        peer: None,
        anonymous_calls: Arc::new(Semaphore::new(1)),
        probation: fleet_trust::Probation::default(),
    };
    let inner = Gate {
        context: context.clone(),
        caller: None,
    };
    let api = AccessControl { context, inner };
    let api = api.map_request(move |mut request: Request<Body>| {
        request.extensions_mut().insert(client.clone());
        request
    });
    Ok(Site {
        url,
        api: Transport::new(api),
        describe: api::describe_method,
    })
}
