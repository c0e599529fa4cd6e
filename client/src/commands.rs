//! The implementation of the commands. A noun is the first word of a command, such as `apps`.

mod apps;
mod audit;
mod balancers;
mod build;
mod builds;
mod canary;
mod certificate;
mod check;
mod cluster;
mod config;
mod config_files;
mod context;
mod dashboard;
mod domains;
mod environment;
mod events;
mod exec;
mod export;
mod first_deploy;
mod first_steps;
mod git;
mod import;
mod kept;
mod key;
mod log;
mod metrics;
mod moves;
mod node;
mod notifications;
mod overview;
mod pending;
mod previews;
mod problems;
mod processes;
mod promotion;
mod receipt;
mod registries;
mod release;
mod releases;
mod rename;
mod report;
mod resources;
mod run;
mod same_project;
mod scope;
mod services;
mod snapshot;
mod source;
mod sql;
mod team;
mod test;
mod timers;
mod trial;
mod upload;
mod variables;
mod volumes;
mod whitelist;

pub(crate) use self::first_steps::status_and_next_step;
use crate::args::Noun;
use crate::completion;
use crate::failure::Result;
use crate::session::Session;

/// Runs a parsed command.
pub(crate) async fn run(session: &mut Session, noun: Noun) -> Result {
    // The futures are boxed to keep this function's future small: each is large, and only one runs.
    match noun {
        Noun::Status(options) => Box::pin(overview::status(session, options.check)).await,
        Noun::Problems(verb) => Box::pin(problems::run(session, verb)).await,
        Noun::Top(options) => Box::pin(overview::top(session, options)).await,
        Noun::Why(options) => Box::pin(overview::why(session, options)).await,
        Noun::Dashboard(verb) => Box::pin(dashboard::run(session, verb)).await,
        Noun::Metrics(options) => Box::pin(metrics::run(session, options)).await,
        Noun::Report(verb) => Box::pin(report::run(session, verb)).await,
        Noun::Init(options) => first_steps::init(session, options),
        Noun::Check(options) => Box::pin(check::run(session, options)).await,
        Noun::Test(options) => Box::pin(test::run(session, options)).await,
        Noun::Apps(verb) => Box::pin(apps::run(session, verb)).await,
        Noun::Release(verb) => Box::pin(release::run(session, verb)).await,
        Noun::Build(options) => Box::pin(build::build(session, options)).await,
        Noun::Builds(verb) => Box::pin(builds::run(session, verb)).await,
        Noun::Deploy(options) => Box::pin(build::deploy(session, options)).await,
        Noun::Promote(args) => Box::pin(trial::promote(session, args, false)).await,
        Noun::Plan(source) => Box::pin(trial::plan(session, source)).await,
        Noun::Canary(verb) => Box::pin(canary::run(session, verb)).await,
        Noun::Preview(verb) => Box::pin(previews::run(session, verb)).await,
        Noun::Releases(verb) => Box::pin(releases::run(session, verb)).await,
        Noun::Registries(verb) => Box::pin(registries::run(session, verb)).await,
        Noun::Key(verb) => Box::pin(key::run(session, verb)).await,
        Noun::Scale(options) => Box::pin(services::scale(session, options)).await,
        Noun::Restart { service } => Box::pin(services::restart(session, service)).await,
        Noun::Timers(verb) => Box::pin(timers::run(session, verb)).await,
        Noun::Volumes(verb) => Box::pin(volumes::run(session, verb)).await,
        Noun::Kept(verb) => Box::pin(kept::run(session, verb)).await,
        Noun::Configs => Box::pin(config_files::list(session)).await,
        Noun::Services(verb) => Box::pin(services::run(session, verb)).await,
        Noun::Domains(verb) => Box::pin(domains::run(session, verb)).await,
        Noun::Balancers(verb) => Box::pin(balancers::run(session, verb)).await,
        Noun::Resources(verb) => Box::pin(resources::run(session, verb)).await,
        Noun::Database(verb) => Box::pin(resources::database::run(session, verb)).await,
        Noun::Exec(options) => Box::pin(exec::run(session, options)).await,
        Noun::Cp(options) => Box::pin(exec::copy::run(session, options)).await,
        Noun::Proxy(options) => Box::pin(exec::proxy::run(session, options)).await,
        Noun::Envs(verb) => Box::pin(environment::run(session, verb)).await,
        Noun::Vars(verb) => Box::pin(variables::run(session, verb)).await,
        Noun::Snapshot(verb) => Box::pin(snapshot::run(session, verb)).await,
        Noun::Cert(verb) => Box::pin(certificate::run(session, verb)).await,
        Noun::Whitelist(verb) => Box::pin(whitelist::run(session, verb)).await,
        Noun::Config(verb) => Box::pin(config::run(session, verb)).await,
        Noun::Run(options) => Box::pin(run::run(session, options)).await,
        Noun::Attach { job } => Box::pin(run::attach(session, &job)).await,
        Noun::Ps(options) => Box::pin(processes::run(session, options)).await,
        Noun::Events(options) => Box::pin(events::run(session, options)).await,
        Noun::Logs(options) => Box::pin(log::logs(session, options)).await,
        Noun::Log(verb) => Box::pin(log::run(session, verb)).await,
        Noun::Team(noun) => Box::pin(team::run(session, noun)).await,
        Noun::Audit(options) => Box::pin(audit::run(session, options)).await,
        Noun::Notifications(verb) => Box::pin(notifications::run(session, verb)).await,
        Noun::Node(verb) => Box::pin(node::run(session, verb)).await,
        Noun::Cluster(verb) => Box::pin(cluster::run(session, verb)).await,
        Noun::Context(verb) => Box::pin(context::run(session, verb)).await,
        Noun::Version => version(session),
        Noun::Completion { shell } => session.console.write(&completion::script(shell)),
    }
}

fn version(session: &mut Session) -> Result {
    let version = env!("CARGO_PKG_VERSION");
    let text = format!("fleet {version}");
    session.console.print_field("version", version, &text)
}
