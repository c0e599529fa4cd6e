//! `domains`, and `cluster domain`.

use std::{collections::BTreeMap, time::Duration};

use fleet_proto::v1::{self, DomainStatus, domains_client::DomainsClient};

use super::receipt;
use crate::args::{DomainAdd, DomainVerb};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::output::escape;
use crate::progress;
use crate::session::Session;
use crate::view::{DomainList, DomainView};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const ORDER_LIMIT: Duration = Duration::from_secs(600);
const HSTS: &str = "Strict-Transport-Security: max-age=31536000";

pub(super) async fn run(session: &mut Session, verb: DomainVerb) -> Result {
    let (app, environment) = (session.app().await?, session.environment());
    match verb {
        DomainVerb::List => {
            let request = v1::ListDomainsRequest {
                app,
                environment,
                stale: session.globals.stale,
            };
            let response = session.read(DomainsClient::list, request).await?;
            session
                .console
                .print(&DomainList::new(&response.domains), DomainList::text)
        }
        DomainVerb::Add(options) => {
            add(
                session,
                v1::ListDomainsRequest {
                    app,
                    environment,
                    stale: false,
                },
                options,
            )
            .await
        }
        DomainVerb::Remove { name } => {
            let message = format!("Removed {name}");
            let request = v1::RemoveDomainRequest {
                request_id: request_id(),
                app,
                environment,
                name,
            };
            let response = session.write(DomainsClient::remove, request).await?;
            receipt::report(session, response.receipt, &message).await
        }
    }
}

async fn add(session: &mut Session, list: v1::ListDomainsRequest, options: DomainAdd) -> Result {
    let domain = v1::Domain {
        headers: headers(&options)?,
        name: options.name,
        service: options.service.unwrap_or_default(),
        strip: options.strip,
        redirect: options.redirect.unwrap_or_default(),
        temporary: options.temporary,
        compress: options.compress,
    };
    let request = v1::AddDomainRequest {
        request_id: request_id(),
        app: list.app.clone(),
        environment: list.environment.clone(),
        domain: Some(domain),
        take_over: options.take_over,
        no_certificate: options.no_certificate,
        no_dns_check: options.no_dns_check,
    };
    let response = session.write(DomainsClient::add, request).await?;
    let (receipt, mut status) = (
        response.receipt.unwrap_or_default(),
        response.domain.unwrap_or_default(),
    );
    session
        .console
        .line(&DomainView::from(&status).added(&receipt))?;
    receipt::always_print_notices(session, &receipt);
    if !options.no_certificate {
        status = follow_order(session, &list, status).await?;
    }
    if let Some(target) = receipt.wait {
        progress::wait(session, target).await?;
    }
    session.console.print(&DomainView::from(&status), |_| {
        format!("URL: {}\n", escape(&status.url))
    })
}

fn headers(options: &DomainAdd) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for line in options
        .headers
        .iter()
        .map(String::as_str)
        .chain(options.hsts.then_some(HSTS))
    {
        let (name, value) = line.split_once(':').ok_or_else(|| {
            Failure::usage(format!("the header {line:?} has no colon"))
                .hint("write --header 'X-Frame-Options: DENY'")
        })?;
        if all
            .insert(name.trim().to_ascii_lowercase(), value.to_owned())
            .is_some()
        {
            return Err(Failure::usage(format!("the header {name} is given twice"))
                .hint("join the values with a comma"));
        }
    }
    Ok(all)
}

/// Prints each step of the order, and returns the domain once it has its certificate.
async fn follow_order(
    session: &mut Session,
    list: &v1::ListDomainsRequest,
    mut status: DomainStatus,
) -> Result<DomainStatus> {
    let (started, mut shown) = (tokio::time::Instant::now(), String::new());
    while !status.order.is_empty() {
        if status.order_failed || started.elapsed() > ORDER_LIMIT {
            return Err(Failure::failed(format!("the domain is added, but its certificate is not issued: {}", status.order))
                .hint("the cluster keeps trying; after correcting DNS or the firewall, repeat this command to try at once"));
        }
        if status.order != shown {
            session
                .console
                .line(&format!("Certificate: {}", status.order))?;
            shown.clone_from(&status.order);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut all = session
            .read(DomainsClient::list, list.clone())
            .await?
            .domains
            .into_iter();
        status = all
            .find(|it| it.domain == status.domain)
            .ok_or_else(|| Failure::failed("another command has changed or removed the domain"))?;
    }
    if !shown.is_empty() {
        session.console.line("Certificate: issued")?;
    }
    Ok(status)
}

pub(super) async fn of_cluster(
    session: &mut Session,
    name: Option<String>,
    forget: bool,
) -> Result {
    let Some(name) = name else {
        let request = v1::GetClusterDomainRequest {
            stale: session.globals.stale,
        };
        let response = session
            .read(DomainsClient::get_cluster_domain, request)
            .await?;
        let former: String = response
            .former
            .iter()
            .map(|it| format!("{} (former)\n", escape(it)))
            .collect();
        let view = serde_json::json!({"domain": response.domain, "former": response.former});
        return session
            .console
            .print(&view, |_| format!("{}\n{former}", escape(&response.domain)));
    };
    let message = if forget {
        format!("Removed the hosts below {name}")
    } else {
        format!("The domain of the cluster is {name}")
    };
    let request = v1::SetClusterDomainRequest {
        request_id: request_id(),
        name,
        forget,
    };
    let response = session
        .write(DomainsClient::set_cluster_domain, request)
        .await?;
    receipt::report(session, response.receipt, &message).await
}
