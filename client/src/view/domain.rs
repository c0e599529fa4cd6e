//! The output of `fleet domains`.

use std::collections::BTreeMap;

use fleet_proto::v1::{DomainStatus, Receipt};
use itertools::Itertools as _;
use serde::Serialize;

use super::List;
use crate::output::Table;

pub(crate) type DomainList = List<DomainView>;

#[derive(Debug, Serialize)]
pub(crate) struct DomainView {
    name: String,
    source: String,
    url: String,
    service: String,
    strip: bool,
    redirect: String,
    temporary: bool,
    headers: BTreeMap<String, String>,
    compress: bool,
    certificate: String,
    order: String,
    problem: String,
}

impl From<&DomainStatus> for DomainView {
    fn from(status: &DomainStatus) -> Self {
        let DomainStatus {
            domain,
            source,
            url,
            certificate,
            order,
            problem,
            ..
        } = status.clone();
        let fleet_proto::v1::Domain {
            name,
            service,
            strip,
            redirect,
            temporary,
            headers,
            compress,
        } = domain.unwrap_or_default();
        Self {
            name,
            source,
            url,
            service,
            strip,
            redirect,
            temporary,
            headers,
            compress,
            certificate,
            order,
            problem,
        }
    }
}

impl DomainView {
    pub(crate) fn added(&self, receipt: &Receipt) -> String {
        format!(
            "Added {} to {}/{}: {}",
            self.name,
            receipt.app,
            receipt.environment,
            self.target()
        )
    }

    fn target(&self) -> String {
        match self.redirect.is_empty() {
            true => format!("service {}", self.service),
            false => format!("redirect to {}", self.redirect),
        }
    }

    fn options(&self) -> String {
        let flags = [
            ("strip", self.strip),
            ("temporary", self.temporary),
            ("compress", self.compress),
        ];
        let set = flags.iter().filter(|(_, on)| *on).map(|(name, _)| *name);
        let headers = self.headers.keys().map(String::as_str);
        set.chain(headers).join(", ")
    }
}

impl DomainList {
    pub(crate) fn text(&self) -> String {
        Table::plain(&self.0)
            .column("DOMAIN", |it| &it.name)
            .column("TARGET", DomainView::target)
            .column("SOURCE", |it| &it.source)
            .column("CERTIFICATE", |it| &it.certificate)
            .column("OPTIONS", DomainView::options)
            .column("NOTE", |it| {
                if it.problem.is_empty() {
                    &it.order
                } else {
                    &it.problem
                }
            })
            .render()
    }
}
