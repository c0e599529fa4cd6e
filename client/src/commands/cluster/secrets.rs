//! `cluster token` and `cluster key`.

use std::{io::Write as _, path::Path};

use fleet_proto::v1::{
    ExportClusterKeyRequest, RotateClusterKeyRequest, RotateOperatorTokenRequest,
    RotateSecretResponse, WhoAmIRequest, secrets_client::SecretsClient, users_client::UsersClient,
};
use serde_json::json;

use crate::args::ClusterKeyVerb;
use crate::commands::receipt;
use crate::connection::request_id;
use crate::context::ContextsFile;
use crate::failure::{Failure, Result};
use crate::output::{Block, PartialFile};
use crate::session::Session;

pub(super) async fn rotate_token(session: &mut Session, now: bool) -> Result {
    let is_operator = is_operator(session).await?;
    let request = RotateOperatorTokenRequest {
        request_id: request_id(),
        now,
    };
    let response = session
        .write_slowly(SecretsClient::rotate_operator_token, request)
        .await;
    report(
        session,
        response,
        is_operator,
        "Replaced the operator token",
    )
}

pub(super) async fn key(session: &mut Session, verb: ClusterKeyVerb) -> Result {
    let compromised = match verb {
        ClusterKeyVerb::Export { file } => return export(session, &file).await,
        ClusterKeyVerb::Rotate { compromised } => compromised,
    };
    let is_operator = is_operator(session).await?;
    if compromised && !session.globals.no_confirm {
        session.confirm("compromised", "All tokens, deploy keys and webhook secrets stop working. Type \"compromised\" to continue")?;
    }
    let request = RotateClusterKeyRequest {
        request_id: request_id(),
        compromised,
    };
    let response = session
        .write_slowly(SecretsClient::rotate_cluster_key, request)
        .await;
    report(session, response, is_operator, "Replaced the cluster key")
}

async fn is_operator(session: &mut Session) -> Result<bool> {
    Ok(session
        .read(UsersClient::who_am_i, WhoAmIRequest::default())
        .await?
        .token
        .is_none())
}

fn report(
    session: &mut Session,
    response: Result<RotateSecretResponse>,
    is_operator: bool,
    message: &str,
) -> Result {
    // The token worked a moment ago, so a retry was refused after the first attempt had replaced it.
    let response = response.map_err(|failure| match failure.reason.as_str() {
        "UNAUTHENTICATED" => failure.hint("the rotation may have succeeded; the current token is in trust/operator-token on a control node"),
        _ => failure,
    })?;
    let (token, fingerprint, receipt) = (
        response.operator_token,
        response.ca_fingerprint,
        response.receipt.unwrap_or_default(),
    );
    let mut block = Block::default();
    block.optional_row("operator token", &token);
    block.optional_row("ca fingerprint", &fingerprint);
    let text = block.render_plain();
    let view =
        json!({"operator_token": token, "ca_fingerprint": fingerprint, "notices": receipt.notices});
    session
        .console
        .print(&view, |_| format!("{message}\n{text}"))?;
    receipt::print_notices(session, &receipt);

    let mut file = ContextsFile::read(&session.invocation)?;
    let is_outdated =
        |stored: &str| is_operator && !token.is_empty() && session.token() == Some(stored);
    for mut context in Vec::from_iter(
        file.all()
            .iter()
            .filter(|it| is_outdated(&it.token))
            .cloned(),
    ) {
        let note = format!("context {} has the new token", context.name);
        context.token.clone_from(&token);
        context
            .ca_fingerprints
            .extend(Some(fingerprint.clone()).filter(|it| !it.is_empty()));
        file.put(context);
        file.write()?;
        session.console.notes(&[note]);
    }
    Ok(())
}

async fn export(session: &mut Session, path: &Path) -> Result {
    let path = session.invocation.directory.join(path);
    let file = PartialFile::create(&path)?;
    let keys = session
        .read(
            SecretsClient::export_cluster_key,
            ExportClusterKeyRequest {},
        )
        .await?
        .keys;
    // It could be the only copy of another cluster's key.
    let is_older_export = |old: String| old.split_whitespace().all(|word| keys.contains(word));
    if path.is_file() && !std::fs::read_to_string(&path).is_ok_and(is_older_export) {
        return Err(Failure::usage(format!(
            "{} exists, and is not a key of this cluster",
            path.display()
        ))
        .hint("choose another name"));
    }
    writeln!(file.writer()?, "{keys}").map_err(|error| file.error(&error))?;
    file.publish()?;
    session.console.print_field(
        "file",
        &path,
        &format!("Saved the cluster key in {}", path.display()),
    )
}
