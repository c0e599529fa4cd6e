//! `fleet apps`: lists, shows, creates, deletes and locks apps, and cancels a deploy.

use fleet_proto::v1::apps_client::AppsClient;
use fleet_proto::v1::{
    CancelRolloutRequest, CreateAppRequest, DeleteAppRequest, ListAppsRequest, ListAppsResponse,
    Receipt, SetLockedRequest,
};

use super::receipt;
use crate::app_name;
use crate::args::AppVerb;
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::progress;
use crate::session::Session;
use crate::view::{AppList, AppView};

pub(super) async fn run(session: &mut Session, verb: AppVerb) -> Result {
    match verb {
        AppVerb::List => list(session).await,
        AppVerb::Create { name } => create(session, name).await,
        AppVerb::Delete { name, no_snapshot } => delete(session, name, no_snapshot).await,
        AppVerb::Rename { name, new_name } => rename(session, name, new_name).await,
        AppVerb::Info { name } => info(session, name).await,
        AppVerb::Cancel { name } => cancel(session, name).await,
        AppVerb::Wait { name } => {
            let app = name_or_default(session, name).await?;
            super::promotion::wait(session, app).await
        }
        AppVerb::Lock { name } => set_locked(session, name, true).await,
        AppVerb::Unlock { name } => set_locked(session, name, false).await,
        AppVerb::Export(options) => {
            let app = name_or_default(session, options.name.clone()).await?;
            Box::pin(super::export::app(session, app, options)).await
        }
        AppVerb::Import(options) => Box::pin(super::import::app(session, options)).await,
    }
}

async fn list(session: &mut Session) -> Result {
    let stale = session.globals.stale;
    let request = |page_size, page_token| ListAppsRequest {
        stale,
        page_size,
        page_token,
    };
    let split_page = |page: ListAppsResponse| (page.apps, page.next_page_token);
    let apps = session.pages(AppsClient::list, request, split_page, None);
    let list = AppList::new(&apps.await?);
    session.console.print_columns(&list, AppList::text)
}

async fn create(session: &mut Session, name: Option<String>) -> Result {
    let name = name.map_or_else(|| session.named_app(), |it| Ok(Some(it)))?;
    let name = name.or_else(|| session.directory_name()).ok_or_else(|| {
        let proposed = app_name::proposed(&session.invocation.directory);
        let proposed = proposed.as_deref().unwrap_or("NAME");
        Failure::usage("this directory's name is not a valid app name")
            .hint(format!("fleet apps create {proposed}; {}", app_name::RULE))
    })?;
    let other = session
        .manifest_app()
        .unwrap_or_default()
        .filter(|other| *other != name);
    let notice = other.map(|other| {
        format!("fleet.yml names the app {other}; to use this one, write \"app: {name}\" there")
    });
    let message = format!("Creating {name}... OK");
    let request = CreateAppRequest {
        request_id: request_id(),
        name,
    };
    let response = session.write(AppsClient::create, request).await?;
    let mut receipt = response.receipt.unwrap_or_default();
    receipt.notices.extend(notice);
    receipt::report(session, Some(receipt), &message).await
}

async fn delete(session: &mut Session, app: String, no_snapshot: bool) -> Result {
    if !session.globals.no_confirm {
        let view = get(session, Some(app.clone())).await?;
        session.console.status(&view.text(true))?;
        if no_snapshot {
            super::kept::announce(session).await?;
        }
        session.confirm(&app, "Type the name of the app to delete it")?;
    }
    let task = format!("Deleting {app}");
    let request = DeleteAppRequest {
        request_id: request_id(),
        app,
        no_snapshot,
    };
    let response = session.write(AppsClient::delete, request).await?;
    let receipt = response.receipt.unwrap_or_default();
    session.console.begin_task(&task);
    // Always wait, because the app's name can be reused only after its frontends have stopped.
    if let Some(target) = receipt.wait.clone() {
        progress::log(session, target, false).await?;
    }
    session.console.end_task("OK");
    receipt::print_notices(session, &receipt);
    receipt::finish(session, receipt, format!("{task}... OK"), false).await
}

async fn info(session: &mut Session, name: Option<String>) -> Result {
    let view = get(session, name).await?;
    session.console.print_columns(&view, AppView::text)
}

async fn get(session: &mut Session, name: Option<String>) -> Result<AppView> {
    let name = name_or_default(session, name).await?;
    let app = session.get_app(name, session.globals.stale).await?;
    Ok(AppView::from(&app))
}

async fn cancel(session: &mut Session, name: Option<String>) -> Result {
    let request = CancelRolloutRequest {
        request_id: request_id(),
        app: name_or_default(session, name).await?,
        environment: session.environment(),
    };
    let response = session.write(AppsClient::cancel, request).await?;
    let message = |r: &Receipt| format!("Cancelling deployment of {}... OK", r.app);
    receipt::report_with(session, response.receipt, message).await
}

async fn set_locked(session: &mut Session, name: Option<String>, locked: bool) -> Result {
    let request = SetLockedRequest {
        request_id: request_id(),
        app: name_or_default(session, name).await?,
        on: locked,
    };
    let response = session.write(AppsClient::set_locked, request).await?;
    let verb = if locked { "Locking" } else { "Unlocking" };
    let message = |r: &Receipt| format!("{verb} {}... OK", r.app);
    receipt::report_with(session, response.receipt, message).await
}

async fn name_or_default(session: &mut Session, name: Option<String>) -> Result<String> {
    match name {
        Some(name) => Ok(name),
        None => session.app().await,
    }
}

async fn rename(session: &mut Session, app: String, name: String) -> Result {
    let message = format!("Renamed {app} to {name}");
    let request = fleet_proto::v1::RenameAppRequest {
        request_id: request_id(),
        app,
        name,
    };
    let response = session.write(AppsClient::rename, request).await?;
    super::receipt::report(session, response.receipt, &message).await
}
