//! What a frontend is given when it starts: its variables, the system variables, its port.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assignment::{Assignment, Command, Image};
use super::runtime::Step;

/// One process of a frontend: the frontend itself, or one of its steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Launch {
    pub(crate) assignment: Box<Assignment>,
    pub(crate) image: Option<Arc<Image>>,
    pub(crate) command: Option<Command>,
    pub(crate) environment: BTreeMap<String, String>,
    /// The frontend's address on the node.
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
}

/// Where a frontend is started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Site<'a> {
    /// The name of the cluster.
    pub(crate) rack: &'a str,
    /// Where the node is reached.
    pub(crate) host: &'a str,
    /// The frontend's own.
    pub(crate) port: Option<u16>,
}

impl Launch {
    pub(crate) fn new(assignment: &Assignment, site: Site<'_>) -> Self {
        Self {
            assignment: Box::new(assignment.clone()),
            image: assignment.image.clone(),
            command: assignment.command.clone(),
            environment: environment(assignment, site),
            host: site.host.to_owned(),
            port: site.port,
        }
    }

    /// Another command in the same place, with the same rights.
    pub(crate) fn step(mut self, step: Step, command: &Command) -> Self {
        if step == Step::Init {
            // surface.md B.4, `initContainer`.
            self.environment
                .insert("INIT_CONTAINER".to_owned(), "true".to_owned());
            self.image = self.assignment.init_image.clone().or(self.image);
        }
        self.command = Some(command.clone());
        self
    }
}

/// The variables of the release; the system variables win, so that an application can rely on
/// them whatever its release says.
fn environment(assignment: &Assignment, site: Site<'_>) -> BTreeMap<String, String> {
    let mut environment = assignment.variables.clone();
    let system = [
        ("APP", assignment.app.as_str()),
        ("BUILD", &assignment.build_id),
        ("BUILD_DESCRIPTION", &assignment.build_description),
        ("RACK", site.rack),
        ("RELEASE", &assignment.release_id),
        ("SERVICE", &assignment.service),
    ];
    environment.extend(system.map(|(name, value)| (name.to_owned(), value.replace('\0', ""))));
    if assignment.agent {
        environment.insert("INSTANCE_IP".to_owned(), site.host.to_owned());
    }
    match assignment.container_port().or(site.port) {
        Some(port) => environment.insert("PORT".to_owned(), port.to_string()),
        None => environment.remove("PORT"),
    };
    environment
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::testing::{assignment, container};

    #[test]
    fn system_variables_win_over_the_release() {
        let mut assignment = assignment(1);
        assignment.variables.insert("PORT".into(), "80".into());
        assignment.variables.insert("RACK".into(), "mine".into());
        assignment
            .variables
            .insert("PATH".into(), "/opt/bin".into());
        let site = Site {
            rack: "main",
            host: "10.0.0.4",
            port: Some(20_001),
        };
        let launch = Launch::new(&assignment, site);
        let expected = [
            ("APP", "shop"),
            ("BUILD", "B1"),
            ("BUILD_DESCRIPTION", "first"),
            ("GREETING", "hello"),
            ("PATH", "/opt/bin"),
            ("PORT", "20001"),
            ("RACK", "main"),
            ("RELEASE", "RABCDEFGHIJ"),
            ("SERVICE", "www"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(launch.environment, BTreeMap::from(expected));
        let portless = Launch::new(&assignment, Site { port: None, ..site });
        assert_eq!(portless.environment.get("PORT"), None);
        assert_eq!(Launch::new(&container(2), site).environment["PORT"], "3000");
        assignment.agent = true;
        let agent = Launch::new(&assignment, site);
        assert_eq!(agent.environment["INSTANCE_IP"], "10.0.0.4");
        let command = Command::Line("./migrate".into());
        let step = agent.clone().step(Step::Init, &command);
        assert_eq!(step.environment["INIT_CONTAINER"], "true");
        assert_eq!(
            (step.command, step.port),
            (Some(command.clone()), Some(20_001))
        );
        let other = agent.step(Step::PreStop, &command);
        assert_eq!(other.environment.get("INIT_CONTAINER"), None);
    }
}
