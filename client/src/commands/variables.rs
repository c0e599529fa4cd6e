//! `env` and `env get|set|unset|edit|mask`: variables. Only commands that read them print their
//! values.

mod edit;
mod mask;
mod text;

use std::collections::BTreeMap;

use fleet_proto::v1::variables_client::VariablesClient;
use fleet_proto::v1::{
    ChangeVariablesResponse, ListVariablesRequest, ListVariablesResponse, SetVariablesRequest,
    UnsetVariablesRequest,
};

use super::promotion;
use super::receipt::notices;
use crate::args::{ChangeOptions, PromoteOptions, SetArgs, VariableVerb};
use crate::connection::Connection;
use crate::connection::MAX_RESPONSE_BYTES;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::grammar::nearest;
use crate::session::Session;
use crate::view::{Masking, VariableChangeView, VariablesView};

pub(super) async fn run(session: &mut Session, verb: VariableVerb) -> Result<(), Failure> {
    match verb {
        VariableVerb::List { release, reveal } => list(session, release, reveal).await,
        VariableVerb::Get { name, release } => get(session, name, release).await,
        VariableVerb::Set(options) => set(session, options).await,
        VariableVerb::Unset { names, change } => unset(session, names, change).await,
        VariableVerb::Edit { change } => edit::run(session, change).await,
        VariableVerb::Mask { verb } => mask::run(session, verb).await,
    }
}

async fn list(session: &mut Session, release: Option<String>, reveal: bool) -> Result<(), Failure> {
    let answer = asked(session, release).await?;
    let masking = Masking::on(&session.console, &answer.masked, reveal);
    let on_terminal = session.console.output_is_terminal;
    session
        .console
        .result(&VariablesView::from(&answer), |view| {
            view.text(&masking, on_terminal)
        })?;
    if !answer.pending.is_empty() && !session.console.is_json() {
        let (names, app, environment) =
            (answer.pending.join(", "), &answer.app, &answer.environment);
        session.console.remark(&format!(
            "note: changes of {names} are pending; to apply them: fleet releases promote -e {environment} -a {app}"
        ));
    }
    if on_terminal && !session.console.is_json() {
        session
            .console
            .remark("(these are variables; environments: fleet env list)");
    }
    Ok(())
}

async fn asked(
    session: &mut Session,
    release: Option<String>,
) -> Result<ListVariablesResponse, Failure> {
    let question = ListVariablesRequest {
        app: session.app().await?,
        environment: session.environment(),
        release: release.unwrap_or_default(),
        stale: session.globals.stale,
    };
    session
        .read(question, |c, r| async move {
            VariablesClient::new(c)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .list(r)
                .await
        })
        .await
}

async fn get(session: &mut Session, name: String, release: Option<String>) -> Result<(), Failure> {
    let answer = asked(session, release).await?;
    let Some(value) = answer.variables.get(&name) else {
        let what = format!("no variable {name} in environment {}", answer.environment);
        let mut failure = Failure::new(Exit::NotFound, "UNKNOWN_VARIABLE", what);
        let near = nearest(&name, answer.variables.keys().map(String::as_str));
        failure.candidates = near.map(str::to_owned).into_iter().collect();
        return Err(failure);
    };
    if session.console.is_json() {
        let value = serde_json::json!({ "name": name, "value": value });
        return session.console.document(&value);
    }
    // A pipe gets the exact value, and a terminal gets it escaped. It is not masked, because the
    // user asked for it by name.
    let shown = if session.console.output_is_terminal {
        crate::output::escape(value)
    } else {
        value.clone()
    };
    session.console.write(&format!("{shown}\n"))
}

async fn set(session: &mut Session, options: SetArgs) -> Result<(), Failure> {
    let SetArgs {
        pairs,
        replace,
        change,
    } = options;
    let named = text::pairs(&pairs)?;
    // `--replace` needs the complete set, which may come from standard input and arguments
    // together.
    let from_input = (replace || named.is_empty()) && !session.console.input_is_terminal;
    let mut variables = if from_input {
        let input = session.console.read_all()?;
        text::lines(&mut session.console, &input)?
    } else {
        BTreeMap::new()
    };
    variables.extend(named);
    // This is an error with `--replace` too: the program before the pipe may have failed.
    if variables.is_empty() {
        let hint = match replace {
            true => "nothing was changed; to remove variables: fleet env unset NAME...",
            false => "fleet env set NAME=VALUE...",
        };
        return Err(Failure::usage("no variable to set").hint(hint));
    }
    let mut command = SetVariablesRequest {
        variables,
        replace,
        ..SetVariablesRequest::default()
    };
    let names: Vec<&str> = command.variables.keys().map(String::as_str).collect();
    let step = format!("Setting {}... ", names.join(", "));
    begin(session, &mut command, &change).await?;
    let answer = send(session, command, &step).await?;
    finish(session, answer, change).await
}

async fn unset(
    session: &mut Session,
    names: Vec<String>,
    change: ChangeOptions,
) -> Result<(), Failure> {
    let step = format!("Unsetting {}... ", names.join(", "));
    session.console.id_only = change.id;
    let command = UnsetVariablesRequest {
        request_id: Connection::request_id(),
        app: session.app().await?,
        environment: session.environment(),
        names,
        release: change.release.clone().unwrap_or_default(),
    };
    session.console.step(&step)?;
    let answer = session
        .write(command, |c, r| async move {
            VariablesClient::new(c).unset(r).await
        })
        .await;
    session.console.end_step(&answer)?;
    finish(session, answer?, change).await
}

async fn begin(
    session: &mut Session,
    command: &mut SetVariablesRequest,
    change: &ChangeOptions,
) -> Result<(), Failure> {
    session.console.id_only = change.id;
    command.request_id = Connection::request_id();
    command.app = session.app().await?;
    command.environment = session.environment();
    command.release = change.release.clone().unwrap_or_default();
    Ok(())
}

async fn send(
    session: &mut Session,
    command: SetVariablesRequest,
    step: &str,
) -> Result<ChangeVariablesResponse, Failure> {
    session.console.step(step)?;
    let answer = session
        .write(command, |c, r| async move {
            VariablesClient::new(c).set(r).await
        })
        .await;
    session.console.end_step(&answer)?;
    answer
}

/// Prints the release that contains the change, and promotes it with `--promote`.
async fn finish(
    session: &mut Session,
    answer: ChangeVariablesResponse,
    change: ChangeOptions,
) -> Result<(), Failure> {
    let mut view = VariableChangeView::from(&answer);
    if !view.release_id.is_empty() {
        let id = view.release_id.clone();
        session.console.line(&format!("Release: {id}"))?;
        session.console.id(&id)?;
    }
    if let Some(receipt) = answer.receipt.filter(|_| !session.console.is_json()) {
        notices(session, &receipt);
    }
    if change.promote {
        let id = view.release_id.clone();
        let promoted = promotion::promote(session, id, PromoteOptions::default(), change.verbose);
        view.promotion = Some(promoted.await?);
    }
    session.console.document(&view)
}
