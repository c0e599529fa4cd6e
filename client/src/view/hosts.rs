//! The output of `cluster create` and `node add`.

use std::net::IpAddr;

use serde::Serialize;

use crate::hosts::PlannedNode;
use crate::output::{Block, Table};

#[derive(Debug, Serialize)]
pub(crate) struct HostsView {
    nodes: Vec<HostView>,
    dns_records: Vec<RecordView>,
}

#[derive(Debug, Serialize)]
struct HostView {
    host: String,
    name: String,
    address: String,
}

#[derive(Debug, Serialize)]
struct RecordView {
    name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    value: IpAddr,
}

impl HostsView {
    pub(crate) fn new(domain: &str, nodes: &[PlannedNode]) -> Self {
        let host = |node: &PlannedNode| HostView {
            host: node.host.clone(),
            name: node.name.clone(),
            address: node.addresses.advertise.clone(),
        };
        let record = |ip: &IpAddr| RecordView {
            name: format!("*.{domain}"),
            kind: if ip.is_ipv4() { "A" } else { "AAAA" },
            value: *ip,
        };
        let public = nodes.iter().flat_map(|it| &it.addresses.public);
        Self {
            nodes: nodes.iter().map(host).collect(),
            dns_records: public.map(record).collect(),
        }
    }

    /// `instruction` introduces the DNS records.
    pub(crate) fn text(&self, instruction: &str) -> String {
        let nodes = Table::plain(&self.nodes)
            .column("HOST", |it| &it.host)
            .column("NODE", |it| &it.name)
            .column("ADDRESS", |it| &it.address)
            .render();
        let records = Table::plain(&self.dns_records)
            .column("NAME", |it| &it.name)
            .column("TYPE", |it| it.kind)
            .column("VALUE", |it| it.value)
            .render_below(&format!("\n{instruction}:\n"));
        format!("\n{nodes}{records}")
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct CreatedClusterView {
    #[serde(flatten)]
    pub(crate) hosts: HostsView,
    pub(crate) user: String,
    pub(crate) dashboard: String,
    /// Whether the dashboard has a certificate that is not self-signed.
    pub(crate) has_certificate: bool,
    pub(crate) protected: bool,
    /// The state of the protection, in words.
    pub(crate) protection: String,
    /// The limits of the protection.
    pub(crate) notes: Vec<String>,
}

impl CreatedClusterView {
    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        block.row("user", &self.user);
        block.row("dashboard", &self.dashboard);
        block.row("protection", &self.protection);
        format!(
            "\n{}\nIn the directory of your app, run: fleet deploy\n",
            block.render()
        )
    }
}
