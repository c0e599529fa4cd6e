//! Reads a script from standard input, a file or a URL.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fleet_manifest::text::decode;
use reqwest::Url;
use reqwest::header::CONTENT_TYPE;

use crate::failure::{Failure, Result};
use crate::local_file::read_limited;
use crate::session::Session;

/// The cluster's limit for a script. The client checks only [`MAX_INPUT_BYTES`].
const MAX_SCRIPT_BYTES: usize = 256 << 10;
/// The most that such a script can take as UTF-16 with CRLF and a byte order mark.
const MAX_INPUT_BYTES: usize = 4 * MAX_SCRIPT_BYTES + 2;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the script as UTF-8 with LF line endings and no byte order mark.
pub(super) async fn read(session: &mut Session, source: Option<&str>) -> Result<String> {
    let bytes = match source {
        None | Some("-") => {
            if session.console.stdin_is_terminal {
                let prompt = "Paste the script, then press Enter and Ctrl-D:";
                session.console.eprintln(prompt);
            }
            session.console.read_bytes()?
        }
        Some(url) if url.contains("://") => {
            let timeout = session.globals.timeout.unwrap_or(DOWNLOAD_TIMEOUT);
            download(url, timeout).await.map_err(|error| {
                Failure::failed(format!("cannot download the script: {error:#}"))
                    .hint("download it yourself, then: fleet config sql add NAME FILE")
            })?
        }
        Some(path) => {
            let file = session.invocation.directory.join(path);
            read_limited(&file, MAX_INPUT_BYTES as u64)
                .map_err(|error| Failure::unreadable(Path::new(path), &error))?
        }
    };
    if bytes.len() > MAX_INPUT_BYTES {
        let message = format!("a script has at most {} KiB", MAX_SCRIPT_BYTES >> 10);
        return Err(Failure::invalid(message).hint("load large data with fleet resources import"));
    }
    let text = decode(&bytes).ok_or_else(|| {
        Failure::invalid("the script is not valid text").hint("save the file as UTF-8")
    })?;
    Ok(text.replace("\r\n", "\n"))
}

/// Stops reading after [`MAX_INPUT_BYTES`]. Errors omit the URL, which can contain a password.
async fn download(url: &str, timeout: Duration) -> anyhow::Result<Vec<u8>> {
    let url = Url::parse(url).context("the URL is not valid")?;
    let is_https = url.scheme() == "https";
    ensure!(
        is_https || url.scheme() == "http",
        "the URL must begin with http or https"
    );
    let client = crate::web::client(timeout).https_only(is_https).build()?;
    let response = client.get(url).send().await;
    let response = response.and_then(reqwest::Response::error_for_status);
    let mut response = response.map_err(reqwest::Error::without_url)?;
    let kind = response.headers().get(CONTENT_TYPE);
    ensure!(
        !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")),
        "the URL returns a web page; use the URL of the raw file"
    );
    let mut bytes = Vec::new();
    while bytes.len() <= MAX_INPUT_BYTES
        && let Some(chunk) = response
            .chunk()
            .await
            .map_err(reqwest::Error::without_url)?
    {
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}
