//! Connects the ports that a frontend is assigned on its node to the ports on which its program
//! listens. A container gets a proxy for this. For a plain process, the supervisor redirects its
//! `bind` calls.

use std::{net::Ipv4Addr, path::Path};

use fleet_container::{Port, Ports};
use fleet_model::{manifest::Run, port::Protocol};
use fleet_network::handoff::any_port_socket;
use fleet_supervisor::PortRedirect;

use super::command;
use crate::launch::Launch;

/// Returns the arguments of a container's port proxy, if it needs one.
pub(super) fn for_container(launch: &Launch, socket_dir: &Path) -> Option<Ports> {
    let main = launch.port.map(|node_port| Port {
        protocol: Protocol::Tcp,
        node_port,
        inner_port: launch.assignment.manifest_port.unwrap_or(node_port),
        main: true,
    });
    let extra = launch.extra_ports.iter().map(|(port, &node_port)| Port {
        protocol: port.protocol,
        node_port,
        inner_port: port.number,
        main: false,
    });
    let all: Vec<_> = main.into_iter().chain(extra).collect();
    // Nothing connects to a step or a job.
    (launch.step.is_none() && launch.assignment.job.is_none()).then(|| Ports {
        node_host: match launch.assignment.private {
            true => Ipv4Addr::LOCALHOST.to_string(),
            false => launch.host.clone(),
        },
        any_port_socket: Some(any_port_socket(socket_dir, launch.assignment.id)),
        socket_dir: socket_dir.to_owned(),
        all,
    })
}

/// Returns the redirects of a plain process that runs `command`.
pub(super) fn redirects(launch: &Launch, command: &Run) -> Vec<PortRedirect> {
    if launch.step.is_some() {
        return Vec::new();
    }
    let main = launch.assignment.manifest_port.zip(launch.port);
    // A command that uses `$PORT` binds the assigned port itself.
    let main = main.filter(|_| !command::uses_port(command));
    let main = main.map(|(from, to)| (from, to, Protocol::Tcp));
    let extra = launch.extra_ports.iter();
    let extra = extra.map(|(port, &to)| (port.number, to, port.protocol));
    let all = main.into_iter().chain(extra);
    all.map(|(from, to, protocol)| PortRedirect { from, to, protocol })
        .collect()
}

/// Returns the TCP ports that a plain process may bind.
pub(super) fn bindable(launch: &Launch) -> Vec<u16> {
    let extra = launch.extra_ports.iter();
    let extra = extra.filter_map(|(port, &to)| (port.protocol == Protocol::Tcp).then_some(to));
    launch.port.into_iter().chain(extra).collect()
}
