//! `resources add`: edits the manifest in the working directory. It changes nothing in the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_package::{Options, Source, resources};
use fleet_proto::v1::{
    GetManifestFilesRequest, ListVariablesRequest, builds_client::BuildsClient,
    variables_client::VariablesClient,
};
use serde_json::json;

use crate::args::AddResourceArgs;
use crate::commands::first_steps::{replace, write_all};
use crate::failure::{Failure, Result};
use crate::output::escape;
use crate::session::Session;

/// The command also works without a cluster, so it does not wait long for one.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);

/// What the environment adds to the files.
#[derive(Default)]
struct Deployed {
    manifests: Vec<String>,
    variables: Option<BTreeMap<String, Option<String>>>,
}

pub(super) async fn run(session: &mut Session, args: AddResourceArgs) -> Result {
    resources::Resource::of_type(&args.kind)?;
    let deployed = tokio::time::timeout(CLUSTER_TIMEOUT, deployed(session)).await;
    let deployed = deployed.ok().and_then(Result::ok).unwrap_or_default();
    let named = match args.manifest.is_empty() {
        true => &deployed.manifests,
        false => &args.manifest,
    };
    let here = session.invocation.directory.clone();
    let (source, manifests) = fleet_package::locate(&Source::Directory(here.clone()), named);
    let root = match source {
        Source::Directory(root) => root,
        _ => here,
    };
    let options = Options {
        manifests,
        variables: deployed.variables,
        ..Options::default()
    };
    let request = resources::Request {
        kind: args.kind,
        name: args.name,
        variable: args.variable,
        services: args.service,
    };
    let mut edited = resources::add_to_source(&root, &options, &request)?;
    let file = edited.path.display().to_string();
    if let Some(text) = &edited.text {
        // The file may be a link, which must stay one.
        match root.join(&edited.path).canonicalize() {
            Ok(path) => replace(&path, text)?,
            Err(_) => write_all(&root, &[(file.clone(), text.clone())])?,
        }
    }
    let variable = edited.resource.variable();
    let value = options.variables.as_ref().and_then(|it| it.get(&variable));
    if value.is_some_and(|it| it.as_ref().is_none_or(|it| !it.trim().is_empty())) {
        edited.warnings.push(format!(
            "{variable} is set in the environment, so the app keeps using that server, and fleet starts none; \
             to switch to a new, empty one: fleet env unset {variable}"
        ));
    }
    let flags = args.manifest.iter().map(|it| format!(" -m {}", escape(it)));
    print(session, &edited, &file, &flags.collect::<String>())
}

async fn deployed(session: &mut Session) -> Result<Deployed, Failure> {
    let (app, environment) = (session.app().await?, session.environment());
    let request = ListVariablesRequest {
        app: app.clone(),
        environment: environment.clone(),
        ..Default::default()
    };
    let variables = session.read(VariablesClient::list, request).await?.values();
    let request = GetManifestFilesRequest { app, environment };
    let files = session
        .read(BuildsClient::get_manifest_files, request)
        .await;
    Ok(Deployed {
        manifests: files.map(|it| it.files).unwrap_or_default(),
        variables: Some(variables),
    })
}

fn print(session: &mut Session, edited: &resources::EditedFile, file: &str, flags: &str) -> Result {
    let resources::Resource { name, kind } = &edited.resource;
    let view = json!({
        "name": name,
        "type": kind,
        "file": file,
        "changed": edited.text.is_some(),
        "services": BTreeMap::from_iter(edited.services.iter().cloned()),
        "warnings": edited.warnings,
    });
    let file = escape(file);
    let mut text = match edited.text {
        Some(_) => format!("Added the resource {name} ({kind}) to {file}.\n"),
        None => format!("{file} already has the resource {name} ({kind}).\n"),
    };
    for (service, variables) in &edited.services {
        text += &match &variables[..] {
            [first, parts @ ..] if !parts.is_empty() => {
                format!("{service} gets {first}, and also {}.\n", parts.join(", "))
            }
            only => format!("{service} gets {}.\n", only.concat()),
        };
    }
    session.console.warnings(&edited.warnings);
    session
        .console
        .print(&view, |_| format!("{text}Next: fleet deploy{flags}\n"))
}
