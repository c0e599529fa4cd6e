use fleet_proto::v1::{ListServicesResponse, Service, ServicePort};
use serde::Serialize;

use super::enum_name;
use crate::output::Table;

/// The output of `fleet scale` and `fleet services`.
#[derive(Debug, Serialize)]
pub(crate) struct ServiceList {
    app: String,
    environment: String,
    release_id: String,
    services: Vec<ServiceView>,
}

#[derive(Debug, Serialize)]
struct ServiceView {
    name: String,
    domain: String,
    custom_domains: Vec<String>,
    /// Its host name for the environments in `allow`.
    #[serde(skip_serializing_if = "String::is_empty")]
    private_host: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allow: Vec<String>,
    ports: Vec<PortView>,
    desired: u32,
    /// The number of healthy frontends.
    running: u32,
    /// CPU, memory and GPUs are what each frontend requests; 0 if the manifest requests none.
    cpu_millicores: u32,
    memory_bytes: u64,
    gpu: u32,
    /// The bounds of `desired`.
    min: u32,
    max: u32,
    status: String,
}

#[derive(Debug, Serialize)]
struct PortView {
    /// The port of the ingress. Absent for an internal port.
    outside: Option<u32>,
    /// The port on which the service listens.
    inside: u32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    udp: bool,
}

impl From<&ServicePort> for PortView {
    fn from(port: &ServicePort) -> Self {
        Self {
            outside: (port.outside != 0).then_some(port.outside),
            inside: port.inside,
            udp: port.udp,
        }
    }
}

impl From<&Service> for ServiceView {
    fn from(service: &Service) -> Self {
        let status = enum_name(service.status().as_str_name(), "SERVICE_STATUS_");
        Self {
            name: service.name.clone(),
            domain: service.domain.clone(),
            custom_domains: service.custom_domains.clone(),
            private_host: service.private_host.clone(),
            allow: service.allow.clone(),
            ports: service.ports.iter().map(PortView::from).collect(),
            desired: service.desired,
            running: service.running,
            cpu_millicores: service.cpu_millicores,
            memory_bytes: service.memory_bytes,
            gpu: service.gpu,
            min: service.min,
            max: service.max,
            status: status.to_lowercase(),
        }
    }
}

impl From<&ListServicesResponse> for ServiceList {
    fn from(response: &ListServicesResponse) -> Self {
        Self {
            app: response.app.clone(),
            environment: response.environment.clone(),
            release_id: response.release_id.clone(),
            services: response.services.iter().map(ServiceView::from).collect(),
        }
    }
}

impl ServiceList {
    /// Returns the table of `fleet scale`. Scripts select columns by position, so none may be
    /// omitted.
    pub(crate) fn scale_table(&self) -> String {
        Table::plain(&self.services)
            .column("SERVICE", |service| &service.name)
            .column("DESIRED", |service| service.desired)
            .column("RUNNING", |service| service.running)
            .column("CPU", |service| service.cpu_millicores)
            .column("MEMORY", |service| service.memory_bytes.div_ceil(1 << 20))
            .column("GPU", |service| service.gpu)
            .column("MIN", |service| service.min)
            .column("MAX", |service| service.max)
            .column("STATUS", |service| &service.status)
            .render()
    }

    /// Returns the table of `fleet services`. A port is shown as `443:3000`, or as `3000` if it is
    /// internal.
    pub(crate) fn hosts_table(&self) -> String {
        let port = |port: &PortView| match port.outside {
            Some(outside) => format!("{outside}:{}", port.inside),
            None if port.udp => format!("{}/udp", port.inside),
            None => port.inside.to_string(),
        };
        let has_allow = self.services.iter().any(|s| !s.allow.is_empty());
        let ports = |service: &ServiceView| Vec::from_iter(service.ports.iter().map(port));
        Table::plain(&self.services)
            .column("SERVICE", |service| &service.name)
            .column("DOMAIN", |service| &service.domain)
            .column("PORTS", |service| ports(service).join(" "))
            .column("CUSTOM DOMAINS", |service| service.custom_domains.join(" "))
            .only_if(self.services.iter().any(|s| !s.custom_domains.is_empty()))
            .column("PRIVATE HOST", |service| &service.private_host)
            .only_if(has_allow)
            .column("ALLOW", |service| service.allow.join(" "))
            .only_if(has_allow)
            .render()
    }
}
