//! `env logs`, and `env unload --delete-logs`.

use std::path::Path;

use fleet_proto::v1::logs_client::LogsClient;
use fleet_proto::v1::{GetLogSettingsRequest, LogCollector, Receipt, SetLogSettingsRequest};

use crate::args::LogSettingsArgs;
use crate::commands::receipt;
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::LogSettingsView;

const MAX_FILE_BYTES: u64 = 16 << 10;

pub(crate) async fn settings(session: &mut Session, options: LogSettingsArgs) -> Result {
    let read = |file: &str| read_file(&session.invocation.directory.join(file));
    let ca_pem = options.ca_file.as_deref().map(read).transpose()?;
    let mut headers = Vec::new();
    for header in options.otlp_header {
        match header.strip_prefix('@') {
            Some(file) => headers.extend(read(file)?.lines().map(str::to_owned)),
            None => headers.push(header),
        }
    }
    headers.retain(|header| !header.trim().is_empty());
    let collector = |url: String, headers| LogCollector {
        url: if url.eq_ignore_ascii_case("OFF") {
            String::new()
        } else {
            url
        },
        ca_pem: ca_pem.clone().unwrap_or_default(),
        headers,
    };
    let mut request = SetLogSettingsRequest {
        keep_seconds: options.keep.map(|keep| keep.as_secs()),
        size_bytes: options.size,
        syslog: options.syslog.map(|url| collector(url, Vec::new())),
        otlp: options.otlp.map(|url| collector(url, headers)),
        ..SetLogSettingsRequest::default()
    };
    if request == SetLogSettingsRequest::default() {
        return show(session, options.environment).await;
    }
    (request.app, request.environment) = (session.app().await?, options.environment);
    let receipt = set(session, request).await?;
    let message = |r: &Receipt| format!("Changed the log settings of {}", r.environment);
    receipt::report_with(session, receipt, message).await
}

/// Deletes the logs of an unloaded release. A failure is only a warning, because the unload has
/// succeeded.
pub(crate) async fn delete_release(session: &mut Session, unload_receipt: Receipt) {
    let request = SetLogSettingsRequest {
        app: unload_receipt.app,
        environment: unload_receipt.environment,
        delete_release: unload_receipt.release_id,
        ..SetLogSettingsRequest::default()
    };
    if let Err(failure) = set(session, request).await {
        let warning = format!("the logs were not deleted: {failure}");
        session.console.warn(warning);
    }
}

async fn set(session: &mut Session, mut request: SetLogSettingsRequest) -> Result<Option<Receipt>> {
    request.request_id = request_id();
    let response = session.write(LogsClient::set_log_settings, request).await?;
    Ok(response.receipt)
}

async fn show(session: &mut Session, environment: String) -> Result {
    let request = GetLogSettingsRequest {
        app: session.app().await?,
        environment,
        stale: session.globals.stale,
    };

    let view = LogSettingsView::from(session.read(LogsClient::get_log_settings, request).await?);
    session.console.print(&view, LogSettingsView::text)
}

fn read_file(path: &Path) -> Result<String> {
    let text =
        Some(crate::local_file::read_text(path, MAX_FILE_BYTES)?).filter(|it| !it.is_empty());
    text.ok_or_else(|| Failure::invalid(format!("{} is empty", path.display())))
}
