//! An assignment together with what the node adds to it: the ports and the system variables, which
//! are the environment variables that fleet sets.

use std::{collections::BTreeMap, fmt};

use fleet_model::{
    manifest::Run,
    port::{Protocol, TransportPort},
    process::assignment::{AssignedImage, Assignment, Mount},
};

/// A command that a frontend runs in addition to its main process: the init command or a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Init,
    PostStart,
    PreStop,
}

impl Step {
    pub(crate) const ALL: [Self; 3] = [Self::Init, Self::PostStart, Self::PreStop];
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Init => "init step",
            Self::PostStart => "postStart",
            Self::PreStop => "preStop",
        })
    }
}

/// One process of a frontend on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    pub assignment: Assignment,
    /// `None` for the main process.
    pub step: Option<Step>,
    pub cluster_name: String,
    /// The advertised host of the node.
    pub host: String,
    /// The frontend's port on the node.
    pub port: Option<u16>,
    /// The port on the node for each of [`Assignment::ports`].
    pub extra_ports: BTreeMap<TransportPort, u16>,
}

impl Launch {
    /// Returns `None` if the frontend lacks this step, or runs the CMD of its image.
    pub(crate) fn command(&self) -> Option<&Run> {
        match self.step {
            None => self.assignment.command.as_ref(),
            Some(Step::Init) => self.assignment.init_step.as_ref(),
            Some(Step::PostStart) => self.assignment.post_start.as_ref(),
            Some(Step::PreStop) => self.assignment.pre_stop.as_ref(),
        }
    }

    /// Returns whether `${NAME}` in the arguments of the command is left unchanged, instead of
    /// being replaced by the value of the variable.
    pub(crate) fn is_literal(&self) -> bool {
        self.assignment
            .job
            .map_or(self.assignment.exact && self.step.is_none(), |job| {
                job.literal
            })
    }

    /// Returns the image to run, or `None` if the process runs without a container.
    pub(crate) fn image(&self) -> Option<&AssignedImage> {
        let init_image = self.assignment.init_image.as_ref();
        init_image
            .filter(|_| self.step == Some(Step::Init))
            .or(self.assignment.image.as_ref())
    }

    /// Returns the variables of the release and the system variables. The latter take precedence, so
    /// that an application can rely on them.
    pub(crate) fn environment(&self) -> BTreeMap<String, String> {
        let assignment = &self.assignment;
        let mut environment = assignment.variables.clone();
        if assignment.exact {
            return environment;
        }
        let system = [
            (
                "APP",
                assignment.renamed_app.as_ref().unwrap_or(&assignment.app),
            ),
            ("BUILD", &assignment.build_id),
            ("BUILD_DESCRIPTION", &assignment.build_description),
            // "Rack" is Convox's word for a cluster.
            ("RACK", &self.cluster_name),
            ("RELEASE", &assignment.release_id),
            ("SERVICE", &assignment.service),
        ];
        environment.extend(system.map(|(name, value)| (name.to_owned(), value.replace('\0', ""))));
        for Mount { path, .. } in &assignment.mounts {
            environment.insert(Mount::variable(path), path.clone());
        }
        // As in Convox, a process reaches the agent services of its node at this address.
        if assignment.agent || !environment.contains_key("INSTANCE_IP") {
            environment.insert("INSTANCE_IP".to_owned(), self.host.clone());
        }
        if self.step == Some(Step::Init) {
            environment.insert("INIT_CONTAINER".to_owned(), "true".to_owned());
        }
        match assignment.container_port().or(self.port) {
            Some(port) => environment.insert("PORT".to_owned(), port.to_string()),
            None => environment.remove("PORT"),
        };
        for (port, node_port) in &self.extra_ports {
            let name = match port.protocol {
                Protocol::Tcp => format!("PORT_{}", port.number),
                Protocol::Udp => format!("PORT_{}_UDP", port.number),
            };
            let number = match assignment.image {
                Some(_) => port.number,
                None => *node_port,
            };
            environment.insert(name, number.to_string());
        }
        environment
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::testing::{assignment, container};

    #[test]
    fn system_variables_are_set_and_override_those_of_the_release() {
        let mut assignment = assignment(1);
        assignment.variables.insert("PORT".into(), "80".into());
        assignment.variables.insert("RACK".into(), "mine".into());
        assignment
            .variables
            .insert("PATH".into(), "/opt/bin".into());
        let mut launch = Launch {
            assignment,
            step: None,
            cluster_name: "main".into(),
            host: "10.0.0.4".into(),
            port: Some(20_001),
            extra_ports: [(TransportPort::udp(53), 20_002)].into(),
        };
        let expected = [
            ("APP", "shop"),
            ("BUILD", "B1"),
            ("BUILD_DESCRIPTION", "first"),
            ("GREETING", "hello"),
            ("INSTANCE_IP", "10.0.0.4"),
            ("PATH", "/opt/bin"),
            ("PORT", "20001"),
            ("PORT_53_UDP", "20002"),
            ("RACK", "main"),
            ("RELEASE", "RABCDEFGHIJ"),
            ("SERVICE", "www"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(launch.environment(), BTreeMap::from(expected));
        let portless = Launch {
            port: None,
            ..launch.clone()
        };
        assert_eq!(portless.environment().get("PORT"), None);
        let container = Launch {
            assignment: container(2),
            ..launch.clone()
        };
        assert_eq!(container.environment()["PORT"], "3000");
        assert_eq!(container.environment()["PORT_53_UDP"], "53");
        let command = Run::Shell("./migrate".into());
        launch.assignment.init_step = Some(command.clone());
        launch.step = Some(Step::Init);
        assert_eq!(launch.environment()["INIT_CONTAINER"], "true");
        assert_eq!(launch.command(), Some(&command));
        launch.step = Some(Step::PreStop);
        assert_eq!(launch.environment().get("INIT_CONTAINER"), None);
    }
}
