//! Chooses the node ports of a frontend: the ports of this machine at which it is reached. A fixed
//! port is a node port that a resource keeps when its frontend is replaced.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::once,
    net::IpAddr,
};

use fleet_local::{compat, config::Range};
use fleet_model::{
    port::{Protocol, TransportPort},
    process::assignment::{Assignment, FixedPort},
};
use fleet_network::files::{Frontend, LoopbackPort};

use crate::{
    attachment::{Attachment, Binding},
    executor::PortState,
};

/// The last tenth of the range is for fixed ports. Other frontends use that part last, so that they
/// do not take the port of a resource while the resource restarts.
const FIXED_RANGE_DIVISOR: u32 = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChosenPorts {
    /// The node port for the `port` of the manifest.
    pub(crate) main: Option<u16>,
    /// The node port for each of [`Assignment::ports`].
    pub(crate) extra: BTreeMap<TransportPort, u16>,
    /// The ports at which it reaches destinations through the gateway. None is ever changed.
    pub(crate) loopback: Vec<LoopbackPort>,
    pub(crate) binding: Binding,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PortError {
    #[error("no port in {0} is free on this node; widen its setting frontend_ports")]
    RangeFull(Range),
    #[error("needs port {0} of this node, which is in use; `ss -tulpn` there shows the process")]
    InUse(TransportPort),
}

impl ChosenPorts {
    /// Chooses ports that are not `taken` by another frontend, and not in use according to `state`.
    pub(crate) fn choose(
        assignment: &Assignment,
        range: Range,
        mut taken: BTreeSet<TransportPort>,
        state: impl Fn(TransportPort) -> PortState,
    ) -> Result<Self, PortError> {
        // Takes the first free port of `numbers`, or else the first one in `TIME_WAIT`.
        let mut take = |numbers: &mut dyn Iterator<Item = u16>, protocol| {
            let ports = numbers.map(|number| TransportPort { number, protocol });
            let mut best = None;
            for port in ports.filter(|port| !taken.contains(port)) {
                match state(port) {
                    PortState::Free => {
                        best = Some(port);
                        break;
                    }
                    PortState::Closing => best = best.or(Some(port)),
                    PortState::InUse => {}
                }
            }
            taken.extend(best);
            best.map(|port| port.number)
        };
        // Avoid the port numbers that the manifest declares. For a process without a container, a
        // bind of such a number is redirected, even if it is also one of the node ports.
        let is_declared = |number: &u16| assignment.ports.iter().any(|p| p.number == *number);
        let undeclared = || candidates(assignment, range).filter(|number| !is_declared(number));
        let binding = if assignment.has_own_network() {
            Binding::Loopback
        } else {
            Binding::Node
        };
        let mut chosen = Self {
            binding,
            ..Self::default()
        };
        for &port in &assignment.ports {
            // An agent service gets exactly the ports of its manifest, because its clients connect
            // to those numbers.
            let number = if assignment.agent {
                take(&mut once(port.number), port.protocol).ok_or(PortError::InUse(port))
            } else {
                let mut numbers =
                    undeclared().filter(|number| Some(*number) != assignment.manifest_port);
                take(&mut numbers, port.protocol).ok_or(PortError::RangeFull(range))
            };
            chosen.extra.insert(port, number?);
        }
        chosen.main = match assignment.fixed_port {
            _ if !assignment.wants_port => None,
            Some(FixedPort::Chosen(number)) => {
                let in_use = PortError::InUse(TransportPort::tcp(number));
                Some(take(&mut once(number), Protocol::Tcp).ok_or(in_use)?)
            }
            Some(FixedPort::Choose) | None => {
                // The container of an agent service uses the node's network, so prefer the port of
                // its manifest, on which it listens.
                let preferred = assignment
                    .manifest_port
                    .filter(|_| assignment.agent && assignment.image.is_some());
                let number = take(&mut preferred.into_iter(), Protocol::Tcp)
                    .or_else(|| take(&mut undeclared(), Protocol::Tcp));
                Some(number.ok_or(PortError::RangeFull(range))?)
            }
        };
        Ok(chosen)
    }

    /// Chooses the loopback ports that are missing. `taken` is called only if there are any.
    pub(crate) fn add_loopback_ports(
        &mut self,
        assignment: &Assignment,
        range: Range,
        taken: impl FnOnce() -> BTreeSet<TransportPort>,
        state: impl Fn(TransportPort) -> PortState,
    ) -> Result<(), PortError> {
        let variables = assignment.local_variables.values();
        let mut missing: BTreeSet<_> = variables.map(|it| (&*it.destination, it.port)).collect();
        for destination in assignment
            .destinations
            .iter()
            .filter(|_| assignment.has_own_network())
        {
            let udp = destination
                .ports
                .iter()
                .filter(|port| port.protocol == Protocol::Udp);
            missing.extend(udp.map(|port| (destination.name(), *port)));
        }
        missing.retain(|(name, port)| self.loopback_port(name, *port).is_none());
        if missing.is_empty() {
            return Ok(());
        }
        let (mut taken, mut numbers) = (taken(), candidates(assignment, range));
        taken.extend(self.all());
        for (name, port) in missing {
            let is_free = |&number: &u16| {
                let candidate = TransportPort { number, ..port };
                !taken.contains(&candidate) && state(candidate) != PortState::InUse
            };
            self.loopback.push(LoopbackPort {
                destination: name.to_owned(),
                port,
                number: numbers.find(is_free).ok_or(PortError::RangeFull(range))?,
            });
        }
        Ok(())
    }

    /// Returns the assignment as it applies with these ports.
    pub(crate) fn resolve(&self, assignment: &Assignment) -> Assignment {
        let mut resolved = assignment.clone();
        // The runtime reads from this where the keeper must listen.
        resolved.private = self.binding == Binding::Loopback;
        for (name, variable) in &assignment.local_variables {
            if let Some(port) = self.loopback_port(&variable.destination, variable.port) {
                let port = port.to_string();
                resolved
                    .variables
                    .insert(name.clone(), variable.parts.join(&port));
                if let Some(image) = &mut resolved.image {
                    image.config = image.config.replace(&variable.placeholder(), &port).into();
                }
            }
        }
        resolved
    }

    /// `own` is the address of this machine.
    pub(crate) fn attachment(&self, assignment: &Assignment, own: IpAddr) -> Attachment {
        let is_permitted = |port: &&LoopbackPort| {
            assignment
                .destinations
                .iter()
                .any(|it| it.name() == port.destination)
        };
        Attachment {
            frontend: Frontend {
                environment: format!("{}/{}", assignment.app, assignment.environment),
                is_resource: assignment.fixed_port.is_some(),
                host: self.binding.host(own),
                ports: self.listening().collect(),
                private: compat::PRIVATE,
                destinations: assignment.destinations.clone(),
                loopback_ports: self.loopback.iter().filter(is_permitted).cloned().collect(),
            },
            has_own_network: assignment.has_own_network(),
            exposed: match self.binding {
                Binding::Loopback => BTreeSet::new(),
                // The other ports of an agent service are public on purpose.
                _ if assignment.agent => self.main.map(TransportPort::tcp).into_iter().collect(),
                _ => self.listening().collect(),
            },
            is_agent: assignment.agent,
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = TransportPort> {
        let on_node = |it: &LoopbackPort| TransportPort {
            number: it.number,
            ..it.port
        };
        self.listening().chain(self.loopback.iter().map(on_node))
    }

    fn loopback_port(&self, destination: &str, port: TransportPort) -> Option<u16> {
        let mut all = self.loopback.iter();
        Some(
            all.find(|it| it.destination == destination && it.port == port)?
                .number,
        )
    }

    fn listening(&self) -> impl Iterator<Item = TransportPort> {
        let extra = self.extra.iter();
        let extra = extra.map(|(port, &number)| TransportPort { number, ..*port });
        extra.chain(self.main.map(TransportPort::tcp))
    }
}

/// Returns all ports of `range`, in the order of preference.
fn candidates(assignment: &Assignment, range: Range) -> impl Iterator<Item = u16> + use<> {
    let last_ordinary = range.last() - (range.last() - range.first()) / FIXED_RANGE_DIVISOR;
    let ordinary = Some(Range::new(range.first(), last_ordinary));
    let fixed = (last_ordinary < range.last()).then(|| Range::new(last_ordinary + 1, range.last()));
    let parts = match assignment.fixed_port {
        Some(_) => [fixed, ordinary],
        None => [ordinary, fixed],
    };
    let key = assignment.id.0;
    let parts = parts.into_iter().flatten();
    parts
        .flat_map(move |part| part.rotated_by_key(key))
        .filter_map(|port| port.try_into().ok())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::assignment::testing::assignment;

    const RANGE: Range = Range::new(20_000, 20_020);

    fn choose(assignment: &Assignment, taken: &[u16]) -> Result<ChosenPorts, PortError> {
        let taken = taken.iter().copied().map(TransportPort::tcp).collect();
        ChosenPorts::choose(assignment, RANGE, taken, |port| match port.number {
            20_002 => PortState::InUse,
            20_010 => PortState::Closing,
            _ => PortState::Free,
        })
    }

    #[test]
    fn a_closing_port_is_used_only_if_there_is_no_other() {
        let main = |assignment, taken| choose(assignment, taken).unwrap().main;
        let (any, others) = (assignment(10), Vec::from_iter(20_000..20_010));
        assert_eq!(main(&any, &others), Some(20_011));
        let others = Vec::from_iter((20_000..=20_020).filter(|&port| port != 20_010));
        assert_eq!(main(&any, &others), Some(20_010));
        let fixed = Assignment {
            fixed_port: Some(FixedPort::Chosen(20_010)),
            ..assignment(1)
        };
        assert_eq!(main(&fixed, &[]), Some(20_010));
    }

    /// A keeper of 0.2.0 can still be running. It relays TCP to the loopback ports in the ledger.
    #[test]
    fn a_container_keeps_its_stored_loopback_ports_and_gets_new_ones_only_for_udp() {
        use fleet_model::process::assignment::{AssignedImage, Destination};

        let (stored, udp) = (TransportPort::tcp(5432), TransportPort::udp(53));
        let container = Assignment {
            image: Some(AssignedImage {
                config: "{}".into(),
                layers: Vec::new(),
            }),
            destinations: vec![Destination {
                hosts: vec!["db".to_owned()],
                ports: [stored, TransportPort::tcp(80), udp].into(),
                targets: Vec::new(),
                fails_over: false,
                open_ports: None,
                switching_from: None,
            }],
            ..assignment(1)
        };
        let mut ports = ChosenPorts::default();
        ports.loopback.push(LoopbackPort {
            destination: "db".to_owned(),
            port: stored,
            number: 20_007,
        });
        let added = ports.add_loopback_ports(&container, RANGE, BTreeSet::new, |_| PortState::Free);
        assert_eq!(added, Ok(()));
        let frontend = ports.attachment(&container, [192, 0, 2, 1].into()).frontend;
        let published = frontend.loopback_ports.iter().map(|loopback| loopback.port);
        assert_eq!(Vec::from_iter(published), [stored, udp]);
        assert_eq!(frontend.host, "192.0.2.1");
    }

    #[test]
    fn extra_ports_avoid_used_and_declared_numbers() {
        let ports = [20_003, 5000].map(TransportPort::tcp);
        let assignment = Assignment {
            ports: ports.into(),
            ..assignment(1)
        };
        let chosen = choose(&assignment, &[20_001]).unwrap();
        assert_eq!(ports.map(|port| chosen.extra[&port]), [20_005, 20_004]);
        assert_eq!(chosen.main, Some(20_006));
        let all: Vec<_> = (20_000..20_019).collect();
        assert_eq!(choose(&assignment, &all), Err(PortError::RangeFull(RANGE)));
    }

    #[test]
    fn an_agent_service_gets_the_declared_numbers_or_fails() {
        let ports = [TransportPort::tcp(8125), TransportPort::udp(8125)];
        let agent = Assignment {
            agent: true,
            ports: ports.into(),
            ..assignment(1)
        };
        let expected = ports.map(|port| (port, 8125)).into();
        assert_eq!(choose(&agent, &[]).unwrap().extra, expected);
        assert_eq!(choose(&agent, &[8125]), Err(PortError::InUse(ports[0])));
    }

    #[test]
    fn fixed_ports_come_from_a_part_of_the_range_that_other_frontends_use_last() {
        let fixed = |port| Assignment {
            fixed_port: Some(port),
            ..assignment(1)
        };
        let port = choose(&fixed(FixedPort::Choose), &[]).unwrap().main;
        assert_eq!(port, Some(20_020));
        for id in 0..50 {
            assert_ne!(choose(&assignment(id), &[]).unwrap().main, port);
        }
        let others: Vec<_> = (20_000..20_020).collect();
        assert_eq!(choose(&assignment(1), &others).unwrap().main, port);

        let again = fixed(FixedPort::Chosen(20_020));
        assert_eq!(choose(&again, &[]).unwrap().main, port);
        let in_use = PortError::InUse(TransportPort::tcp(20_020));
        assert_eq!(choose(&again, &[20_020]), Err(in_use));
    }
}
