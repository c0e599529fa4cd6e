//! Manifest features that this version parses but does not support.

use super::{Manifest, Port, Service};
use crate::ids::ServiceName;

impl Manifest {
    /// Returns a message for the first unsupported feature, if any. A release with such a manifest
    /// is rejected before anything starts.
    #[must_use]
    pub fn unsupported(&self) -> Option<String> {
        self.all_unsupported().into_iter().next()
    }

    /// Returns a message for each unsupported feature.
    #[must_use]
    pub fn all_unsupported(&self) -> Vec<String> {
        let services = self.services.iter();
        services
            .flat_map(|(name, service)| unsupported(name, service))
            .collect()
    }
}

fn unsupported(name: &ServiceName, service: &Service) -> Vec<String> {
    let name = name.as_str();
    let mut all = Vec::new();

    if let Some(Port { scheme, .. }) = &service.port
        && scheme.uses_tls()
        && !service.runtime.tls
    {
        all.push(format!(
            "service {name:?} cannot have a port of {scheme} yet: TLS to frontends comes with a \
             later version"
        ));
    }
    let checks = [
        ("liveness", service.liveness.as_ref().map(|c| &c.port)),
        ("startupProbe", service.startup.as_ref().map(|c| &c.port)),
    ];
    let without_port = checks
        .iter()
        .find(|(_, port)| matches!(port, Some(None)) && service.port.is_none());
    if let Some((check, _)) = without_port {
        all.push(format!(
            "service {name:?} has no port that its {check} could ask"
        ));
    }
    all.extend(service.unsupported_keys.iter().map(|key| {
        format!("service {name:?} cannot have {key} yet: that comes with a later version")
    }));
    all
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Run, Scheme, Startup, Timings},
        *,
    };

    fn manifest(change: impl FnOnce(&mut Service)) -> Manifest {
        let mut service = Service::new(Run::Shell("run".to_owned()));
        change(&mut service);
        Manifest {
            services: [(ServiceName::parse("web").unwrap(), service)].into(),
            ..Manifest::default()
        }
    }

    #[test]
    fn unsupported_features_are_reported() {
        assert_eq!(manifest(|_| ()).unsupported(), None);
        let cases = [
            (
                manifest(|service| {
                    service.startup = Some(Startup {
                        path: None,
                        port: None,
                        timings: Timings::default(),
                    });
                }),
                r#"service "web" has no port that its startupProbe could ask"#,
            ),
            (
                manifest(|service| {
                    service.port = Some(Port {
                        scheme: Scheme::SecureGrpc,
                        number: 5000,
                    });
                }),
                r#"service "web" cannot have a port of secure-grpc yet: TLS to frontends comes with a later version"#,
            ),
            (
                manifest(|service| service.unsupported_keys = ["volumes".to_owned()].into()),
                r#"service "web" cannot have volumes yet: that comes with a later version"#,
            ),
        ];
        for (manifest, expected) in cases {
            assert_eq!(manifest.unsupported().as_deref(), Some(expected));
        }
    }
}
