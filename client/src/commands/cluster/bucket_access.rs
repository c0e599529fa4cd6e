//! Reads the address of a bucket and its keys from flags, files, variables and prompts.

use std::path::Path;

use fleet_proto::v1::{BackupSource, BucketKeys, BucketLocation};

use crate::args::{BackupSourceArgs, BucketAccessArgs};
use crate::failure::{Failure, Result};
use crate::local_file::read_text;
use crate::session::Session;

const MAX_FILE_BYTES: u64 = 64 << 10;

/// A value that the user can give in three ways.
pub(super) struct Input {
    name: &'static str,
    flag: &'static str,
    variable: &'static str,
}

const ACCESS_KEY_ID: Input = Input {
    name: "access key id",
    flag: "--access-key-id ID",
    variable: "FLEET_BUCKET_ACCESS_KEY_ID",
};
const SECRET_KEY: Input = Input {
    name: "secret key",
    flag: "--secret-key-file FILE",
    variable: "FLEET_BUCKET_SECRET_KEY",
};
pub(super) const RECOVERY_KEY: Input = Input {
    name: "recovery key",
    flag: "--recovery-key-file FILE",
    variable: "FLEET_RECOVERY_KEY",
};

pub(super) fn source(
    session: &mut Session,
    url: &str,
    args: BackupSourceArgs,
) -> Result<BackupSource> {
    Ok(BackupSource {
        location: Some(location(session, url, &args.access)?),
        keys: Some(keys(session, &args.access)?),
        recovery_key: secret(session, &RECOVERY_KEY, args.recovery_key_file.as_deref())?,
        backup: args.backup.unwrap_or_default(),
    })
}

pub(super) fn location(
    session: &Session,
    url: &str,
    args: &BucketAccessArgs,
) -> Result<BucketLocation> {
    // Checked here too, so that the mistake does not wait for the prompts.
    if !url.starts_with("s3://") {
        return Err(
            Failure::invalid("the address of the bucket must begin with s3://")
                .hint("write s3://BUCKET/PREFIX, and the service as --endpoint https://HOST"),
        );
    }
    let ca_pem = args.ca_file.as_ref().map(|file| read(session, file));
    Ok(BucketLocation {
        url: url.to_owned(),
        endpoint: args.endpoint.clone().unwrap_or_default(),
        region: args.region.clone().unwrap_or_default(),
        host_style: args.host_style,
        ca_pem: ca_pem.transpose()?.unwrap_or_default(),
    })
}

pub(super) fn keys(session: &mut Session, args: &BucketAccessArgs) -> Result<BucketKeys> {
    let variable = session.invocation.variable(ACCESS_KEY_ID.variable);
    let access_key_id = match args.access_key_id.as_deref().or(variable) {
        Some(id) => id.to_owned(),
        None => {
            session.console.eprint(&prompt(session, &ACCESS_KEY_ID)?);
            session.console.read_line()?
        }
    };
    Ok(BucketKeys {
        access_key_id: access_key_id.trim().to_owned(),
        secret_key: secret(session, &SECRET_KEY, args.secret_key_file.as_deref())?,
    })
}

pub(super) fn secret(session: &mut Session, input: &Input, file: Option<&Path>) -> Result<String> {
    let text = match (file, session.invocation.variable(input.variable)) {
        (Some(file), _) => read(session, file)?,
        (None, Some(value)) => value.to_owned(),
        (None, None) => {
            let prompt = prompt(session, input)?;
            session.console.read_hidden(&prompt)?
        }
    };
    Ok(text.trim().to_owned())
}

/// Returns the text of the prompt, or an error if there is no terminal to ask on.
fn prompt(session: &Session, input: &Input) -> Result<String> {
    let Input {
        name,
        flag,
        variable,
    } = input;
    if session.console.stdin_is_terminal && !session.console.is_json() {
        return Ok(format!("Enter the {name}: "));
    }
    Err(Failure::usage(format!("the {name} is missing"))
        .hint(format!("set {variable}, or add {flag}")))
}

fn read(session: &Session, file: &Path) -> Result<String> {
    let path = session.invocation.directory.join(file);
    Some(read_text(&path, MAX_FILE_BYTES)?)
        .filter(|text| !text.trim().is_empty())
        .ok_or_else(|| {
            Failure::invalid(format!(
                "{} must contain text of up to 64 KiB",
                path.display()
            ))
        })
}
