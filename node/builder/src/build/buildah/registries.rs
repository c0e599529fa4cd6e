//! The cluster's registry settings in the format of containers-registries.conf(5).

use std::collections::BTreeSet;

use crate::build::inputs::Inputs;
use crate::job::is_loopback;

pub(super) const FILE: &str = "registries.conf";

pub(super) fn configuration(inputs: &Inputs) -> String {
    let job = inputs.job;
    // Registries on loopback addresses are always `insecure` (TLS is not required). The format has
    // no pattern for 127.0.0.0/8, so every such address in the Dockerfile or its build arguments is
    // listed.
    let loopback = (inputs.spec.args.values().chain([&inputs.text]))
        .flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && !".:".contains(c)))
        .map(|word| word.trim_end_matches(':'))
        .filter(|word| is_loopback(word));
    let configured = job
        .registries
        .iter()
        .map(|registry| registry.server.as_str());
    let table = |name: &str, server: &str| {
        let insecure = job.registry(server).insecure;
        format!("[[{name}]]\nlocation = {server:?}\ninsecure = {insecure}\n")
    };
    let mut text = "unqualified-search-registries = [\"docker.io\"]\n".to_owned();
    for server in configured.chain(loopback).collect::<BTreeSet<_>>() {
        text += &table("registry", server);
        for mirror in &job.registry(server).mirrors {
            text += &table("registry.mirror", mirror);
        }
    }
    text
}
