//! Installs fleet on other machines over SSH. A host is such a machine, whether or not it is a node.
//!
//! [`Hosts::prepare`] checks all hosts and changes none. The client stores no progress: each run
//! reads the state of the hosts, and so continues one that was interrupted.

mod addresses;
mod checks;
mod facts;
mod network;
mod packages;
mod plan;
mod ports;
mod progress;
mod published;
mod remote;

use fleet_proto::v1::{Node, NodeRole, NodeState};
use futures::future::join_all;

use self::addresses::Probe;
pub(crate) use self::facts::Facts;
pub(crate) use self::packages::Packages;
pub(crate) use self::plan::{PlannedNode, check_address_is_free};
use self::progress::{all, on_each};
use self::remote::Remote;
use crate::failure::{Failure, Result, fail_if_any};
use crate::output::Console;
use crate::session::Session;

/// Each host probes all others.
const MAX_HOSTS: usize = 50;

/// Open connections to hosts, in the order of the command line.
pub(crate) struct Hosts {
    remotes: Vec<Remote>,
    pub(crate) facts: Vec<Facts>,
    /// Only warn of a host that visitors cannot reach, or that has no containers. It may be behind a
    /// load balancer, or be meant for plain processes.
    pub(crate) accepts_unfit: bool,
}

impl Hosts {
    /// `roles` are those for new nodes; empty selects the default.
    pub(crate) async fn connect(
        session: &mut Session,
        destinations: &[String],
        roles: &[String],
    ) -> Result<Self> {
        if destinations.len() > MAX_HOSTS {
            let message = format!("one command takes at most {MAX_HOSTS} hosts");
            return Err(Failure::usage(message).hint("run it for one group after another"));
        }
        let mut opened = Vec::new();
        if session.can_prompt() {
            // One by one, because each may ask for a password or about its host key.
            for destination in destinations {
                session
                    .console
                    .line(&format!("Connecting to {destination}"))?;
                opened.push(Remote::open(destination, Some(&mut session.console)).await);
            }
        } else {
            opened = join_all(destinations.iter().map(|it| Remote::open(it, None))).await;
        }
        let mut remotes = all(opened)?;
        let hosts = remotes.iter_mut().map(|it| (it, roles));
        let facts = on_each(
            &mut session.console,
            "Inspecting the hosts",
            hosts,
            Facts::collect,
        )
        .await?;
        for (index, host) in facts.iter().enumerate() {
            if let Some(same) = facts[..index].iter().find(|it| it.id == host.id) {
                let problem = format!("it is the same machine as {}", same.destination);
                return Err(host.refusal(problem).hint("name each host once"));
            }
        }
        Ok(Self {
            remotes,
            facts,
            accepts_unfit: false,
        })
    }

    /// Checks that the hosts can be nodes of the cluster with the id `cluster` and these `nodes`, or
    /// of a new one, and finds their names and addresses.
    pub(crate) async fn prepare(
        &mut self,
        console: &mut Console,
        packages: &Packages,
        cluster: Option<&str>,
        nodes: &[Node],
    ) -> Result<Vec<PlannedNode>> {
        let hosts = Vec::from_iter(&self.facts);
        let new = hosts.iter().filter(|it| it.identity.is_none());
        let mut problems = checks::problems(&hosts, cluster);
        problems.extend(new.filter_map(|it| packages.select(it).err()));
        fail_if_any(&problems)?;
        console.begin_task("Checking the network");
        let controls = Vec::from_iter(working_controls(nodes).flat_map(Probe::of_node));
        let mut remotes = Vec::from_iter(&mut self.remotes);
        let (addresses, unfit) = network::find_addresses(&mut remotes, &hosts, &controls).await?;
        let planned = plan::plan(&hosts, addresses, nodes)?;
        self.refuse_unfit(console, unfit)?;
        console.end_task("OK");
        for warning in planned.iter().flat_map(|it| &it.addresses.warnings) {
            console.warn(warning);
        }
        Ok(planned)
    }

    /// Installs `fleetd` on the hosts that are not nodes yet, and starts it if all can run apps. That
    /// check needs the programs that come with the packages.
    pub(crate) async fn install(
        &mut self,
        console: &mut Console,
        packages: &Packages,
        nodes: &[PlannedNode],
    ) -> Result {
        let is_new = |host: &Facts| host.identity.is_none();
        self.copy(console, packages, is_new).await?;
        let new = self
            .remotes
            .iter_mut()
            .zip(&self.facts)
            .filter(|it| is_new(it.1));
        let task = format!("Installing fleet {}", packages.version);
        let unfit = on_each(console, &task, new, |remote, host| async move {
            packages::install(remote).await?;
            if !host.has_role("worker") {
                return Ok(None);
            }
            remote.report("trying a container");
            let reasons = remote.call("check_containers", &[]).await?;
            Ok((!reasons.is_empty()).then(|| checks::without_containers(host, &reasons)))
        });
        let unfit = unfit.await?.into_iter().flatten().collect();
        self.refuse_unfit(console, unfit)?;
        let new = self.remotes.iter_mut().zip(nodes).filter(|it| it.1.is_new);
        let started = on_each(console, "Starting fleetd", new, |remote, node| async move {
            remote.call("start", &[&node.settings]).await
        });
        started.await.map(drop)
    }

    /// Fails with the `problems` of hosts that could be nodes, but could not run or serve apps.
    fn refuse_unfit(&self, console: &mut Console, problems: Vec<Failure>) -> Result {
        if self.accepts_unfit {
            problems
                .iter()
                .for_each(|it| console.warn(it.message.replace('\n', " ")));
            return Ok(());
        }
        let refusals = problems.into_iter().map(|problem| {
            let remedy = problem.hint.clone().unwrap_or_default();
            problem.hint(format!("{remedy}. To use the host as it is, add --force"))
        });
        fail_if_any(&Vec::from_iter(refusals))
    }

    /// Installs the packages on all hosts, and restarts nothing.
    pub(crate) async fn install_upgrade(
        &mut self,
        console: &mut Console,
        packages: &Packages,
    ) -> Result {
        self.copy(console, packages, |_| true).await?;
        let hosts = self.remotes.iter_mut().map(|it| (it, ()));
        let task = format!("Installing fleet {}", packages.version);
        let installed = on_each(console, &task, hosts, |remote, ()| {
            packages::install(remote)
        });
        installed.await.map(drop)
    }

    /// No host installs the packages unless they run on all.
    async fn copy(
        &mut self,
        console: &mut Console,
        packages: &Packages,
        needs_them: impl Fn(&Facts) -> bool,
    ) -> Result {
        let hosts = self
            .remotes
            .iter_mut()
            .zip(&self.facts)
            .filter(|it| needs_them(it.1));
        let hosts = all(hosts.map(|(remote, facts)| Ok((remote, packages.select(facts)?))))?;
        let selected = Vec::from_iter(hosts.iter().map(|it| it.1));
        packages.fetch(console, &selected).await?;
        let copied = on_each(console, "Copying the packages", hosts, |remote, package| {
            package.copy(remote)
        });
        copied.await.map(drop)
    }

    /// Refuses the first host unless this machine reaches its API, through which it signs in.
    pub(crate) fn check_first_is_reachable(&self, first: &PlannedNode) -> Result {
        if first.addresses.for_client.is_some() {
            return Ok(());
        }
        let problem = "the first host must be a control node whose API this machine reaches";
        let remedy = ports::firewall_hint(&self.facts[0]);
        let hint = format!("{remedy}. Or run this command on a machine that reaches it");
        Err(self.facts[0].refusal(problem).hint(hint))
    }

    /// Makes `user` an admin of the first host's cluster, and returns the invitation. The operator
    /// token stays on that host.
    pub(crate) async fn invite_admin(&mut self, user: &str) -> Result<String> {
        let command = [
            "user",
            "invite",
            user,
            "--role=admin",
            "--scope=*",
            "--timeout=60s",
        ];
        self.query_first(&command, "invitation").await
    }

    /// Returns the current domain of the first host's cluster. Its identity has only the first one.
    pub(crate) async fn cluster_domain(&mut self) -> Result<String> {
        self.query_first(&["cluster", "domain"], "domain").await
    }

    /// Returns one field of the result of a command.
    async fn query_first(&mut self, command: &[&str], field: &str) -> Result<String> {
        let output = self
            .run_on_first(&[command, &["--output=json"]].concat())
            .await;
        let result: serde_json::Value = serde_json::from_str(&output?).unwrap_or_default();
        let value = result[field].as_str().map(str::to_owned);
        value.ok_or_else(|| Failure::failed(format!("the cluster returned no {field}")))
    }

    /// Runs `fleet` as root on the first host, and returns its output.
    pub(crate) async fn run_on_first(&mut self, arguments: &[&str]) -> Result<String> {
        run_fleet(&mut self.remotes[0], &self.facts[0], "", arguments).await
    }

    /// Runs `fleet node join` with `arguments` on the hosts with the given `destinations`.
    pub(crate) async fn join(
        &mut self,
        console: &mut Console,
        destinations: &[&str],
        token: &str,
        arguments: &[&str],
    ) -> Result {
        let arguments = [&["node", "join", "--token-file", "-"], arguments].concat();
        let hosts = self.remotes.iter_mut().zip(&self.facts);
        let hosts = hosts.filter(|it| destinations.contains(&it.1.destination.as_str()));
        let joined = on_each(console, "Joining the cluster", hosts, |remote, facts| {
            run_fleet(remote, facts, token, &arguments)
        });
        joined.await.map(drop)
    }
}

/// Returns the addresses of the control nodes that are up.
pub(crate) fn working_controls(nodes: &[Node]) -> impl Iterator<Item = &str> {
    let is_up = |node: &Node| matches!(node.state(), NodeState::Ready | NodeState::Draining);
    let controls = nodes
        .iter()
        .filter(|it| it.roles().any(|role| role == NodeRole::Control));
    controls
        .filter(move |it| is_up(it))
        .map(|it| it.address.as_str())
}

async fn run_fleet(
    remote: &mut Remote,
    host: &Facts,
    input: &str,
    arguments: &[&str],
) -> Result<String> {
    let arguments = [&[host.data_dir(), input], arguments].concat();
    remote.call("run_fleet", &arguments).await
}
