//! Timeouts of the ingress that depend on the clients or load balancers in front of it.

use std::time::Duration;

use super::SettingsError;
use super::file::File;

/// The configured values, in seconds. `None` selects the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IngressTimeouts {
    pub(super) client_idle: Option<u32>,
    pub(super) proxy_idle: Option<u32>,
    pub(super) stop_delay: Option<u32>,
}

/// The same as the default of nginx's `keepalive_timeout`.
const CLIENT_IDLE: u32 = 75;
/// Longer than Google's load balancer (600 s) and Cloudflare (900 s) keep idle connections.
const PROXY_IDLE: u32 = 920;
const MAX_IDLE: u32 = 86_400;
/// Long enough for a load balancer to see three failed health checks at intervals of 3 s.
const STOP_DELAY: u32 = 10;
/// Below 30 s, because the delay counts towards the 30 s that a stopping ingress has to finish its
/// requests.
const MAX_STOP_DELAY: u32 = 25;

impl IngressTimeouts {
    pub(super) fn resolve(file: &File) -> Result<Self, SettingsError> {
        let within = |setting, value: Option<u32>, min, max| match value {
            Some(seconds) if !(min..=max).contains(&seconds) => {
                Err(SettingsError::Seconds { setting, min, max })
            }
            value => Ok(value),
        };
        Ok(Self {
            client_idle: within("client_idle_timeout", file.client_idle_timeout, 1, MAX_IDLE)?,
            proxy_idle: within("proxy_idle_timeout", file.proxy_idle_timeout, 1, MAX_IDLE)?,
            stop_delay: within(
                "ingress_stop_delay",
                file.ingress_stop_delay,
                0,
                MAX_STOP_DELAY,
            )?,
        })
    }

    /// How long a client connection without requests stays open.
    pub fn client_idle(self) -> Duration {
        Duration::from_secs(self.client_idle.unwrap_or(CLIENT_IDLE).into())
    }

    /// The same for connections from `trusted_proxies`.
    pub fn proxy_idle(self) -> Duration {
        Duration::from_secs(self.proxy_idle.unwrap_or(PROXY_IDLE).into())
    }

    /// How long a stopping ingress fails health checks before it stops accepting connections.
    pub fn stop_delay(self) -> Duration {
        Duration::from_secs(self.stop_delay.unwrap_or(STOP_DELAY).into())
    }
}
