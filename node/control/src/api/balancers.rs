//! `fleet.v1.Balancers`.

use fleet_model::{
    Command, State, app::environment::Environment, command::MoveBalancerPort, manifest::Manifest,
    port::PortError, route,
};
use fleet_proto::v1::{self, WaitGoal, balancers_server::Balancers};
use tonic::Request;

use super::{Api, Reply, message, receipt, reply, request_id, resolve, services::current_release};
use crate::{context::route_failures::RouteFailures, errors::invalid_field};

#[tonic::async_trait]
impl Balancers for Api {
    async fn list(
        &self,
        call: Request<v1::ListBalancersRequest>,
    ) -> Reply<v1::ListBalancersResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        let failures = match request.stale {
            true => RouteFailures::default(),
            false => self.observations().route_failures(),
        };
        let ports = current_release(&state, environment)
            .map(|(_, loaded)| ports(&state, environment, &loaded.manifest, &failures))
            .unwrap_or_default();
        reply(v1::ListBalancersResponse { ports })
    }

    async fn r#move(
        &self,
        call: Request<v1::MoveBalancerRequest>,
    ) -> Reply<v1::MoveBalancerResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let invalid = |field, error: PortError| {
            invalid_field(
                field,
                error.to_string(),
                "for example: fleet balancers move 5001/udp 6001",
            )
        };
        let from = request
            .port
            .parse()
            .map_err(|error| invalid("port", error))?;
        let to =
            u16::try_from(request.new_port).map_err(|_| invalid("new_port", PortError::Number))?;
        let (_, key) = self.target_environment(&request).await?;
        let environment = key.clone();
        let command = Command::MoveBalancerPort(MoveBalancerPort {
            environment,
            from,
            to,
        });
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(receipt::with_goal(&outcome, &key, WaitGoal::Routed));
        reply(v1::MoveBalancerResponse { receipt })
    }
}

/// Returns the ports of the balancers in the manifest of a release.
pub(super) fn ports(
    state: &State,
    environment: &Environment,
    manifest: &Manifest,
    failures: &RouteFailures,
) -> Vec<v1::BalancerPort> {
    let all = manifest.balancer_ports().filter_map(|port| {
        let listen = environment.listen_port(port.requested)?;
        Some(v1::BalancerPort {
            balancer: port.name.to_string(),
            service: port.balancer.service.to_string(),
            protocol: listen.protocol.to_string(),
            host: route::endpoint(state, environment, &port.balancer.service),
            port: listen.number.into(),
            requested_port: port.requested.number.into(),
            target_port: port.target.number.into(),
            problems: failures.of_port(state, listen),
        })
    });
    all.collect()
}
