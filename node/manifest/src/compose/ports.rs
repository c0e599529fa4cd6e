//! `ports` and `expose`, and the choice of the public services.

use std::collections::BTreeSet;

use fleet_model::manifest::MAX_PORTS;

use super::{
    images::Software,
    output::Section,
    project::{Project, Service},
    reader::Reader,
};
use crate::{fields::Fields, node::Node};

/// The ports of databases, debuggers and other protocols than HTTP, whatever the image is called.
const NOT_WEB: &[u16] = &[
    21, 22, 25, 53, 110, 143, 389, 465, 587, 636, 993, 995, 1025, 1433, 1521, 1883, 2181, 2222,
    2379, 3306, 4222, 5005, 5432, 5672, 5984, 6333, 6379, 6432, 7474, 7687, 7700, 8086, 8123, 8983,
    9042, 9092, 9200, 9229, 11211, 15672, 26257, 27017,
];
const TLS: [u16; 3] = [443, 8443, 9443];

/// A port of a container, and whether it is for UDP.
type Port = (u16, bool);

struct Ports {
    published: BTreeSet<Port>,
    all: BTreeSet<Port>,
}

pub(super) fn translate(reader: &mut Reader<'_>, project: &Project<'_>, sections: &mut [Section]) {
    let ports: Vec<_> = project
        .services
        .iter()
        .map(|it| Ports::read(reader, it))
        .collect();
    let public = match Fields::of(project.root).nested("x-fleet").get("public") {
        Some(node) => node
            .one_or_many()
            .iter()
            .filter_map(|it| chosen(reader, project, &ports, it))
            .collect(),
        None if project
            .services
            .iter()
            .any(|it| it.extension().get("port").is_some()) =>
        {
            Vec::new()
        }
        None => Vec::from_iter(only_candidate(reader, project, &ports)),
    };
    let mut closed = Vec::new();
    for (index, (service, out)) in project.services.iter().zip(sections).enumerate() {
        let (ports, name) = (&ports[index], &service.name);
        let main = public.iter().find(|it| it.0 == index).map(|it| it.1);
        if let Some(number) = main {
            let port: serde_json::Value = if TLS.contains(&number) {
                format!("https:{number}").into()
            } else {
                number.into()
            };
            out.set(&["port"], service.node, port);
            reader
                .notes
                .insert(format!("{name} is public, with its port {number}"));
            if number != 443 && ports.published.contains(&(443, false)) {
                reader.warnings.push(service.key.error(format!(
                    "{name} publishes 443 too, but the ingress ends TLS and sends it plain HTTP; \
                     if it redirects to HTTPS, make the service behind it public instead"
                )));
            }
        }
        // Other services reach every TCP port anyway.
        let is_needed =
            |(number, udp): &&Port| *udp || Some(*number) != main && ports.all.len() <= MAX_PORTS;
        for port in ports.all.iter().filter(is_needed) {
            out.push(
                &["ports"],
                service.node,
                if port.1 {
                    serde_json::Value::from(label(port))
                } else {
                    port.0.into()
                },
            );
            if ports.published.contains(port) && service.extension().get("port").is_none() {
                closed.push(format!("{name}:{}", label(port)));
            }
        }
    }
    if !closed.is_empty() {
        reader.notes.insert(format!(
            "not published: {}; use fleet proxy, or balancers under x-fleet",
            closed.join(", ")
        ));
    }
}

fn label((number, udp): &Port) -> String {
    format!("{number}{}", if *udp { "/udp" } else { "" })
}

/// An entry of `public`: returns the index of the service, and its port.
fn chosen(
    reader: &mut Reader<'_>,
    project: &Project<'_>,
    ports: &[Ports],
    node: &Node,
) -> Option<(usize, u16)> {
    let text = Some(reader.text(node)).filter(|it| it != "none")?;
    let (name, number) = text.split_once(':').unwrap_or((&text, ""));
    let Some(index) = project
        .services
        .iter()
        .position(|it| it.key.name == name || it.name == name)
    else {
        let names = Vec::from_iter(project.services.iter().map(|it| &*it.key.name)).join(", ");
        reader.refuse(
            node,
            format!("there is no service {name:?} to make public; use one of: {names}"),
        );
        return None;
    };
    let port = if number.is_empty() {
        ports[index].likely()
    } else {
        number.parse().ok()
    };
    if port.is_none() {
        reader.refuse(
            node,
            format!("the port of {name} is not known; write it as in {name}:8080"),
        );
    }
    Some((index, port?))
}

fn only_candidate(
    reader: &mut Reader<'_>,
    project: &Project<'_>,
    ports: &[Ports],
) -> Option<(usize, u16)> {
    let services = || {
        project
            .services
            .iter()
            .zip(ports)
            .enumerate()
            .filter(|(_, (it, _))| it.software != Software::Store)
    };
    let publishing: Vec<_> = services()
        .filter_map(|(index, (_, it))| Some((index, web_port(&it.published)?)))
        .collect();
    if let [only] = publishing[..]
        && project.services[only.0].software != Software::AdminTool
    {
        return Some(only);
    }
    let listed = services()
        .filter(|(index, _)| publishing.len() < 2 || publishing.iter().any(|it| it.0 == *index));
    let describe = |(service, ports): (&Service<'_>, &Ports)| {
        format!(
            "{}:{}",
            service.key.name,
            ports.likely().map_or("PORT".into(), |it| it.to_string())
        )
    };
    let choices =
        Vec::from_iter(listed.map(|(_, it)| describe(it)).chain(["none".into()])).join(", ");
    let why = if publishing.len() > 1 {
        "several services publish"
    } else {
        "no service of the app publishes"
    };
    let files = reader
        .input
        .files
        .iter()
        .map(|(path, _)| path)
        .filter(|it| !it.ends_with(super::OVERLAY));
    let is_default = files.clone().all(|it| super::NAMES.contains(&it.as_str()));
    let options: String = files
        .filter(|_| !is_default)
        .map(|path| format!(" -m {path}"))
        .collect();
    let problem = format!(
        "{why} a web port; choose what is public with `fleet init{options} --public CHOICE`, from: {choices}"
    );
    reader
        .errors
        .extend(project.services.first().map(|it| it.key.error(problem)));
    None
}

/// Port 80, or else the lowest one for plain HTTP, or else one for HTTPS.
fn web_port(ports: &BTreeSet<Port>) -> Option<u16> {
    let numbers = ports
        .iter()
        .filter(|(number, udp)| !udp && !NOT_WEB.contains(number))
        .map(|it| it.0);
    numbers.min_by_key(|number| (*number != 80, TLS.contains(number)))
}

impl Ports {
    fn read(reader: &mut Reader<'_>, service: &Service<'_>) -> Self {
        let [published, exposed] = ["ports", "expose"].map(|name| {
            BTreeSet::from_iter(
                reader
                    .list(&service.fields, name)
                    .iter()
                    .flat_map(|node| entry(reader, node)),
            )
        });
        Self {
            all: &published | &exposed,
            published,
        }
    }

    fn likely(&self) -> Option<u16> {
        web_port(&self.published).or(web_port(&self.all))
    }
}

fn entry(reader: &mut Reader<'_>, node: &Node) -> Vec<Port> {
    let fields = Fields::of(node);
    let text = reader.text(fields.get("target").unwrap_or(node));
    let protocol = reader
        .field(&fields, "protocol")
        .unzip()
        .0
        .unwrap_or("tcp".into());
    let target = text.rsplit(':').next().unwrap_or_default();
    let (range, protocol) = target.split_once('/').unwrap_or((target, &protocol));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    match (
        first.parse::<u16>(),
        last.parse::<u16>(),
        &*protocol.to_ascii_lowercase(),
    ) {
        (Ok(first @ 1..), Ok(last), protocol @ ("tcp" | "udp")) if first <= last => (first..=last)
            .take(MAX_PORTS + 1)
            .map(|it| (it, protocol == "udp"))
            .collect(),
        _ => {
            if reader.is_known(node, target) {
                reader
                    .errors
                    .push(node.must_be("a port", "like 80, 8080:80 or 53:53/udp"));
            }
            Vec::new()
        }
    }
}
