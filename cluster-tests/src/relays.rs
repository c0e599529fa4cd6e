//! Two haproxy processes with mutual TLS, which do the job of two gateways in the benchmarks.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use fleet_trust::{NodeKey, certificates_to_pem, key_to_pem};

use crate::ports::PortBlock;
use crate::programs::{KillOnDrop, installed};

/// One connection uses one thread. The default buffer of 16 KiB would need more system calls.
const HAPROXY: &str = "global
    nbthread 1
    maxconn 100
    tune.bufsize 262144
defaults
    mode tcp
    timeout connect 10s
    timeout client 60s
    timeout server 60s
listen relay
";
const MUTUAL_TLS: &str = "ssl crt both.pem ca-file both.pem verify required ssl-min-ver TLSv1.3 \
                          ciphersuites TLS_AES_128_GCM_SHA256";

/// Starts a pair that leads from `ports.http()` to the loopback port `receiver`.
pub(crate) fn start(dir: &Path, ports: &PortBlock, receiver: u16) -> Result<[KillOnDrop; 2]> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate =
        rcgen::CertificateParams::new(["bench.test".to_owned()])?.self_signed(&key)?;
    let key = key_to_pem(&NodeKey::from_pkcs8(&key.serialize_der())?);
    std::fs::write(
        dir.join("both.pem"),
        certificates_to_pem([certificate.der()]) + &key,
    )?;
    let between = format!("{} {MUTUAL_TLS}", ports.https());
    Ok([
        relay(
            dir,
            "server.cfg",
            &between,
            &format!("127.0.0.1:{receiver}"),
        )?,
        relay(dir, "client.cfg", &ports.http().to_string(), &between)?,
    ])
}

/// Starts one haproxy, whose settings are written to `file`.
pub(crate) fn relay(dir: &Path, file: &str, from: &str, to: &str) -> Result<KillOnDrop> {
    let settings = format!("{HAPROXY}    bind {from}\n    server next {to}\n");
    std::fs::write(dir.join(file), settings)?;
    let mut haproxy = Command::new(installed("haproxy").context("haproxy is not installed")?);
    Ok(KillOnDrop(
        haproxy.args(["-db", "-f", file]).current_dir(dir).spawn()?,
    ))
}
