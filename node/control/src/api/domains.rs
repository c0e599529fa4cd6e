//! `fleet.v1.Domains`.

mod dns_check;
mod view;

use fleet_model::{
    Command, State,
    command::{DomainChange, NewDomain},
    ids::{EnvironmentKey, ServiceName},
    route,
    status::domains as notes,
    traffic::domain::{Action, Domain, Pattern},
};
use fleet_proto::v1::{self, WaitGoal, domains_server::Domains};
use tonic::{Request, Status};

use super::{Api, Reply, message, receipt, reply, request_id, resolve};
use crate::errors::{invalid, rejected};

#[tonic::async_trait]
impl Domains for Api {
    async fn list(&self, call: Request<v1::ListDomainsRequest>) -> Reply<v1::ListDomainsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        reply(v1::ListDomainsResponse {
            domains: view::all(&state, environment, &self.config().settings),
        })
    }

    async fn add(&self, call: Request<v1::AddDomainRequest>) -> Reply<v1::AddDomainResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (before, key) = self.target_environment(&request).await?;
        let wanted = request.domain.unwrap_or_default();
        let (pattern, domain) = (pattern(&wanted.name)?, domain(&before, &key, &wanted)?);
        let checked = before.receivers_of_host(&pattern.host);
        if checked
            .iter()
            .any(|it| self.require_environment(&it.app, it.name.as_str()).is_err())
        {
            return Err(Status::permission_denied(format!(
                "{} is a host of another environment, where you need the role admin too",
                pattern.host
            )));
        }
        let orders_certificate = !request.no_certificate;
        let new = NewDomain {
            environment: key.clone(),
            pattern: pattern.clone(),
            domain,
            moves: request.take_over,
            orders_certificate,
            checked,
        };
        let outcome = self
            .commit(&id, Command::Domain(Box::new(DomainChange::Add(new))))
            .await?;
        let state = self.read_after_commit().await;
        let mut receipt = receipt::with_goal(&outcome, &key, WaitGoal::Routed);
        let warnings = notes::after_adding(&before, &state, &key, &pattern, orders_certificate);
        receipt::warn(&mut receipt, warnings);
        receipt::warn(
            &mut receipt,
            fleet_model::route::address::outdated(&state, &key),
        );
        if !request.no_dns_check {
            dns_check::check(&state, self.monitor(), &pattern.host, &mut receipt).await;
        }
        let domain = state
            .environments
            .get(&key)
            .and_then(|it| view::added(&state, it, &pattern, &self.config().settings));
        reply(v1::AddDomainResponse {
            receipt: Some(receipt),
            domain,
        })
    }

    async fn remove(
        &self,
        call: Request<v1::RemoveDomainRequest>,
    ) -> Reply<v1::RemoveDomainResponse> {
        let request = message(call);
        let (id, pattern) = (request_id(&request.request_id)?, pattern(&request.name)?);
        let (_, key) = self.target_environment(&request).await?;
        let outcome = self
            .commit(
                &id,
                Command::Domain(Box::new(DomainChange::Remove(key.clone(), pattern.clone()))),
            )
            .await?;
        let mut receipt = receipt::with_goal(&outcome, &key, WaitGoal::Routed);
        let state = self.read_after_commit().await;
        receipt::warn(&mut receipt, notes::after_removing(&state, &pattern));
        receipt::warn(
            &mut receipt,
            fleet_model::route::address::outdated(&state, &key),
        );
        reply(v1::RemoveDomainResponse {
            receipt: Some(receipt),
        })
    }

    async fn get_cluster_domain(
        &self,
        call: Request<v1::GetClusterDomainRequest>,
    ) -> Reply<v1::GetClusterDomainResponse> {
        let cluster = self.read(message(call).stale).await?.cluster;
        reply(v1::GetClusterDomainResponse {
            domain: cluster.domain,
            former: cluster.former_domains,
        })
    }

    async fn set_cluster_domain(
        &self,
        call: Request<v1::SetClusterDomainRequest>,
    ) -> Reply<v1::SetClusterDomainResponse> {
        let request = message(call);
        let (id, before) = (
            request_id(&request.request_id)?,
            self.quorum_read().await?.cluster.domain,
        );
        let change = if request.forget {
            DomainChange::ForgetClusterDomain
        } else {
            DomainChange::SetClusterDomain
        };
        let mut receipt = receipt::new(
            &self
                .commit(&id, Command::Domain(Box::new(change(request.name))))
                .await?,
        );
        let state = self.read_after_commit().await;
        if state.cluster.domain != before {
            receipt.notices = notes::after_changing_cluster_domain(&state, &before);
        }
        reply(v1::SetClusterDomainResponse {
            receipt: Some(receipt),
        })
    }
}

fn pattern(text: &str) -> Result<Pattern, Status> {
    Pattern::parse(text).map_err(|problem| invalid(problem, "write HOST or HOST/PATH"))
}

fn domain(state: &State, key: &EnvironmentKey, wanted: &v1::Domain) -> Result<Domain, Status> {
    let action = match (wanted.redirect.as_str(), wanted.service.as_str()) {
        ("", "") => Action::Forward {
            service: route::default_service(state, key).map_err(rejected)?,
            strip: wanted.strip,
        },
        ("", name) => Action::Forward {
            service: ServiceName::parse(name)
                .map_err(|it| invalid(it.to_string(), "list them: fleet services"))?,
            strip: wanted.strip,
        },
        (to, _) if to.starts_with("http://") => {
            return Err(invalid(
                "a redirect cannot lead from HTTPS to plain HTTP",
                "omit http:// to keep the scheme of the request",
            ));
        }
        (to, "") => Action::Redirect {
            to: pattern(to)?,
            https: to.starts_with("https://"),
            temporary: wanted.temporary,
        },
        _ => {
            return Err(invalid(
                "a domain has either a service or a redirect",
                "omit one",
            ));
        }
    };
    let headers = wanted
        .headers
        .iter()
        .map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim().to_owned()));
    Ok(Domain {
        action,
        headers: headers.collect(),
        compress: wanted.compress,
    })
}
