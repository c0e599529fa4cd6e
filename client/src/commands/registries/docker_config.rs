//! The logins in Docker's `config.json` and in the credential helpers that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fleet_package::output_with_input;
use fleet_proto::v1::AddRegistryRequest;
use serde::Deserialize;

use crate::failure::{Failure, Result};
use crate::invocation::Invocation;

const MAX_BYTES: u64 = 1 << 20;
const HINT: &str = "run docker login first, or use: fleet registries add SERVER --username USER";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    auths: BTreeMap<String, Login>,
    creds_store: String,
    cred_helpers: BTreeMap<String, String>,
}

/// An entry of `auths`, or the output of a credential helper, which uses the aliased field names.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Login {
    /// `username:password` in base64.
    auth: String,
    #[serde(alias = "Username")]
    username: String,
    #[serde(alias = "Secret")]
    password: String,
    identitytoken: String,
}

/// Returns a request for each usable login, and adds a warning for each of the others.
pub(super) fn logins(
    invocation: &Invocation,
    file: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<Vec<AddRegistryRequest>> {
    let path = file.map_or_else(|| default_path(invocation), Path::to_owned);
    let config = read(&invocation.directory.join(&path))
        .map_err(|reason| Failure::unreadable(&path, &reason).hint(HINT))?;
    let mut servers: BTreeSet<_> = config
        .auths
        .keys()
        .chain(config.cred_helpers.keys())
        .collect();
    // Docker stores the tokens of a browser login as if they were servers.
    servers.retain(|name| !name.ends_with("/access-token") && !name.ends_with("/refresh-token"));
    let mut requests = Vec::new();
    for server in servers {
        match config.login(server, invocation) {
            Ok(login) => requests.push(AddRegistryRequest {
                server: server.clone(),
                username: login.username,
                password: login.password,
                ..AddRegistryRequest::default()
            }),
            Err(reason) => warnings.push(format!("skipped {server}: {reason}")),
        }
    }
    if requests.is_empty() {
        let message = format!(
            "{} has no usable login\n{}",
            path.display(),
            warnings.join("\n")
        );
        return Err(Failure::failed(message.trim_end()).hint(HINT));
    }
    Ok(requests)
}

fn default_path(invocation: &Invocation) -> PathBuf {
    let home = Path::new(invocation.variable("HOME").unwrap_or("/"));
    let directory = invocation.variable("DOCKER_CONFIG");
    directory
        .map_or_else(|| home.join(".docker"), PathBuf::from)
        .join("config.json")
}

fn read(path: &Path) -> Result<Config, String> {
    let text = fleet_package::text::read(path, MAX_BYTES).map_err(|error| error.to_string())?;
    // Report only the position, because the parser's own message may quote a password.
    serde_json::from_str(&text).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        format!("invalid Docker configuration at line {line}, column {column}")
    })
}

impl Config {
    fn login(&self, server: &str, invocation: &Invocation) -> Result<Login, String> {
        let helper = self.cred_helpers.get(server).unwrap_or(&self.creds_store);
        let mut login = if helper.is_empty() {
            self.auths.get(server).cloned().unwrap_or_default()
        } else {
            run_credential_helper(helper, server, invocation)?
        };
        if !login.auth.is_empty() {
            (login.username, login.password) =
                decode(&login.auth).ok_or("auth is not USER:PASSWORD in base64")?;
        }
        // A credential helper marks an identity token with the username `<token>`.
        if !login.identitytoken.is_empty() || login.username == "<token>" {
            return Err("identity tokens are not supported".to_owned());
        }
        if login.username.is_empty() || login.password.is_empty() {
            return Err("no username and password are stored".to_owned());
        }
        Ok(login)
    }
}

fn decode(auth: &str) -> Option<(String, String)> {
    let text = String::from_utf8(BASE64_STANDARD.decode(auth.trim()).ok()?).ok()?;
    let (username, password) = text.split_once(':')?;
    Some((username.to_owned(), password.to_owned()))
}

fn run_credential_helper(
    helper: &str,
    server: &str,
    invocation: &Invocation,
) -> Result<Login, String> {
    if helper.contains('/') {
        return Err(format!("invalid credential helper \"{helper}\""));
    }
    let program = format!("docker-credential-{helper}");
    let mut command = Command::new(&program);
    command.arg("get").envs(&invocation.variables);
    let output = output_with_input(&mut command, server.as_bytes())
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| format!("{program} returned no login ({})", output.status))
}
