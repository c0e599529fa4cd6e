//! etcd with TLS for clients and peers, and with a user, as fleet has.

use std::path::Path;

use anyhow::{Context as _, Result};
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};

use super::{Etcd, Timers, post};
use crate::ingress_bench::connector::{Certificate, Connector};

const USER: &str = r#"{"name":"root","password":"bench"}"#;

pub(crate) struct SecureEtcd {
    pub(crate) etcd: Etcd,
    certificate: Certificate,
}

impl SecureEtcd {
    pub(crate) async fn start(program: &Path, root: &Path, timers: Timers) -> Result<Self> {
        let (certificate, pem) = (Certificate::new()?, root.with_extension("pem"));
        std::fs::write(&pem, &certificate.pem)?;
        let etcd = Etcd::start_with(program, root, timers, pem.to_str()).await?;
        for (method, body) in [
            ("user/add", USER),
            ("user/grant", r#"{"user":"root","role":"root"}"#),
            ("enable", "{}"),
        ] {
            post(etcd.addresses()[0], &format!("/v3/auth/{method}"), body).await?;
        }
        Ok(Self { etcd, certificate })
    }

    /// Returns a channel to a member, and a token.
    pub(crate) async fn sign_in(&self, member: usize) -> Result<(Channel, String)> {
        let ports = &self.etcd.members[member].ports;
        let answer = post(ports.api(), "/v3/auth/authenticate", USER).await?;
        let connector = Connector::http2(ports.https(), &self.certificate)?;
        let connect = tower::service_fn(move |_| {
            let connector = connector.clone();
            async move {
                connector
                    .open("etcd.bench.test", true)
                    .await
                    .map(TokioIo::new)
            }
        });
        let channel = Endpoint::from_static("http://etcd.bench.test")
            .connect_with_connector(connect)
            .await?;
        Ok((
            channel,
            answer["token"].as_str().context("no token")?.to_owned(),
        ))
    }
}
