//! Opens the port of the gateway.

use std::net::SocketAddr;

use anyhow::Context as _;
use fleet_local::config::{Settings, write_atomic};
use fleet_network::{gateway::LISTENER, sockets::listen_address};

/// Returns the address that [`listen`] has recorded.
pub(super) fn last(settings: &Settings) -> Option<SocketAddr> {
    std::fs::read_to_string(settings.paths().gateway_address())
        .ok()?
        .parse()
        .ok()
}

/// Whether the address has changed from or to the wildcard, which cannot be bound beside another.
pub(super) fn overlaps_last(settings: &Settings) -> bool {
    let ip = listen_address(settings.advertise.host());
    last(settings).is_some_and(|last| last.ip().is_unspecified() != ip.is_unspecified())
}

/// Has the supervisor listen, and returns the address.
///
/// Settings from before gateways reserve no port for one. So unless `gateway_port` is set, a port
/// that is in use is skipped, and `frontend_ports` provides the alternatives.
pub(super) async fn listen(
    supervisor: &fleet_supervisor::Client,
    settings: &Settings,
) -> anyhow::Result<SocketAddr> {
    let (ip, path) = (
        listen_address(settings.advertise.host()),
        settings.paths().gateway_address(),
    );
    let last = last(settings);
    // The last port comes first: after a reboot, the other free ones may belong to frontends.
    let range = settings.frontend_ports.first()..=settings.frontend_ports.last();
    let kept = last
        .map(|last| u32::from(last.port()))
        .filter(|port| range.contains(port));
    let others = kept
        .into_iter()
        .chain(range)
        .filter_map(|port| u16::try_from(port).ok());
    let others = others.filter(|_| settings.gateway_port.is_none());
    let ports: Vec<_> = settings
        .preferred_gateway_port()
        .into_iter()
        .chain(others)
        .collect();
    let mut result = Err(anyhow::anyhow!("no port is left"));
    for port in ports {
        match supervisor.listen(LISTENER, SocketAddr::new(ip, port)).await {
            Err(error) if error.refusal().is_some() => result = Err(error.into()),
            bound => {
                result = Ok(bound?);
                break;
            }
        }
    }
    let address = result.context("set gateway_port to a free port")?;
    if last != Some(address)
        && let Err(error) = write_atomic(&path, address.to_string().as_bytes(), 0o600)
    {
        tracing::warn!(%error, "cannot record the port of the gateway");
    }
    Ok(address)
}
