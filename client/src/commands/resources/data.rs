//! `resources console`, `export` and `import`. Each subcommand runs the database's client program
//! where its server runs, as `fleet exec` does. The user therefore needs no local client program,
//! and its version always matches the server's.

use std::io;
use std::path::PathBuf;

use fleet_proto::v1::{Environment, Resource, ResourceCommands};

use super::server_process;
use crate::args::ExecArgs;
use crate::commands::exec::{self, transfer};
use crate::commands::export::Output;
use crate::commands::import;
use crate::commands::promotion::describe_target;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::output::PartialFile;
use crate::session::Session;

pub(super) async fn console(
    session: &mut Session,
    resource: &Resource,
    database: Option<String>,
) -> Result {
    let target = server_process(resource)?;
    let mut command = command(resource, "console", |commands| &commands.console)?;
    command.extend(database);
    let options = ExecArgs {
        target,
        tty: false,
        no_tty: false,
        command,
    };
    exec::run(session, options).await
}

pub(super) async fn export(
    session: &mut Session,
    resource: &Resource,
    database: Option<String>,
    file: Option<PathBuf>,
) -> Result {
    let target = server_process(resource)?;
    let mut argv = command(resource, "export", |commands| &commands.export)?;
    argv.extend(database);
    let binary_hint = (!is_sql(resource)).then_some("add --file FILE");
    let Output { file, writer } = Output::open(session, file, binary_hint)?;
    // A spinner would be mixed with an export on the same terminal.
    if file.is_some() || !session.console.stdout_is_terminal {
        session.console.begin_task("Exporting resource data");
    }
    let bytes = transfer::run(session, &target, argv, io::empty(), writer).await?;
    file.map(PartialFile::publish).transpose()?;
    finish(session, resource, bytes)
}

pub(super) async fn import(
    session: &mut Session,
    resource: &Resource,
    file: Option<PathBuf>,
    replace: bool,
) -> Result {
    let target = server_process(resource)?;
    let mut argv = command(resource, "import", |commands| &commands.import)?;
    if replace {
        refuse_if_protected(session).await?;
        argv.push("--replace".to_owned());
    } else if !is_sql(resource) {
        let message = format!("an import replaces all data of resource {}", resource.name);
        return Err(Failure::usage(message).hint("add --replace"));
    }
    let input = import::open(session, file, || {
        Failure::usage("no data to import").hint("add --file FILE, or redirect standard input")
    })?;
    session.console.begin_task("Importing resource data");
    let result = transfer::run(session, &target, argv, input, io::sink()).await;
    let bytes =
        result.map_err(
            |failure| match failure.message.contains("already exists") && !replace {
                true => failure.hint("to delete the current data first, add --replace"),
                false if lacks_role(&failure.message) => failure.hint(format!(
                    "create the role first: echo 'CREATE ROLE NAME' | fleet resources console {}",
                    resource.name
                )),
                false => failure,
            },
        )?;
    finish(session, resource, bytes)
}

/// The cluster cannot refuse it as it does a restore, because it sees only a session.
async fn refuse_if_protected(session: &mut Session) -> Result {
    let environment = describe_target(session).await?.environment;
    let Some(Environment { app, name, .. }) = environment.filter(|it| it.protected) else {
        return Ok(());
    };
    let message = format!("environment {name} is protected and cannot have data replaced");
    let hint = format!("fleet env protected {name} off -a {app}");
    Err(Failure::new(Exit::Refused, "PROTECTED", message).hint(hint))
}

/// A policy or a user mapping of PostgreSQL cannot be imported without its role.
fn lacks_role(message: &str) -> bool {
    message.contains("ERROR:  role ") && message.contains("does not exist")
}

pub(super) fn is_sql(resource: &Resource) -> bool {
    resource
        .commands
        .as_ref()
        .is_some_and(|commands| commands.sql)
}

fn command(
    resource: &Resource,
    name: &str,
    select: impl Fn(&ResourceCommands) -> &Vec<String>,
) -> Result<Vec<String>> {
    let argv = resource.commands.as_ref().map(select);
    argv.filter(|argv| !argv.is_empty())
        .cloned()
        .ok_or_else(|| {
            Failure::failed(format!(
                "a resource of type {} has no {name}",
                resource.r#type
            ))
            .hint(format!(
                "run a program of its image: fleet exec {} COMMAND",
                resource.process
            ))
        })
}

fn finish(session: &mut Session, resource: &Resource, bytes: u64) -> Result {
    session.console.end_task("OK");
    let result = serde_json::json!({ "resource": resource.name, "bytes": bytes });
    session.console.print_json(&result)
}
