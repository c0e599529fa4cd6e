//! `releases`: the releases of one environment.

use fleet_proto::v1::releases_client::ReleasesClient;
use fleet_proto::v1::{
    CreateFromRequest, GetReleaseRequest, ListReleasesRequest, ListReleasesResponse, Release,
    RollbackRequest,
};

use super::pending;
use super::promotion;
use super::receipt::always_print_notices;
use super::rename::write_or_offer;
use crate::args::{CreateFrom, PromoteOptions, ReleasesVerb};
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::{CreatedReleaseView, Masking, PromotionView, ReleaseList, ReleaseView};

pub(super) async fn run(session: &mut Session, verb: ReleasesVerb) -> Result {
    match verb {
        ReleasesVerb::List { limit } => list(session, limit).await,
        ReleasesVerb::Info { release, reveal } => info(session, release, reveal).await,
        ReleasesVerb::Manifest { release } => manifest(session, release).await,
        ReleasesVerb::Promote(args) => super::trial::promote(session, args, true).await,
        ReleasesVerb::Rollback {
            release,
            options,
            id,
        } => {
            session.console.id_only = id;
            rollback(session, release.unwrap_or_default(), options).await
        }
        ReleasesVerb::CreateFrom(options) => {
            session.console.id_only = options.id;
            create_from(session, options).await
        }
    }
}

async fn list(session: &mut Session, limit: u32) -> Result {
    let app = session.app().await?;
    let (environment, stale) = (session.environment(), session.globals.stale);
    let request = |page_size, page_token| ListReleasesRequest {
        app: app.clone(),
        environment: environment.clone(),
        stale,
        page_size,
        page_token,
    };
    let split = |page: ListReleasesResponse| (page.releases, page.next_page_token);
    let releases = session.pages(ReleasesClient::list, request, split, Some(limit));
    let list = ReleaseList::new(&releases.await?);
    let (now, wide) = (session.invocation.now_ms, session.console.is_wide());
    session.console.print(&list, |list| list.text(now, wide))
}

async fn get_request(session: &mut Session, release: String) -> Result<GetReleaseRequest> {
    Ok(GetReleaseRequest {
        app: session.app().await?,
        environment: session.environment(),
        release,
        stale: session.globals.stale,
        reveal: Some(false),
    })
}

pub(super) async fn get(session: &mut Session, release: String) -> Result<Release> {
    let request = get_request(session, release).await?;
    Ok(session
        .read(ReleasesClient::get, request)
        .await?
        .release
        .unwrap_or_default())
}

async fn info(session: &mut Session, release: String, reveal: bool) -> Result {
    let request = get_request(session, release).await?;
    let request = |reveal| GetReleaseRequest {
        reveal,
        ..request.clone()
    };
    let release = session
        .read_revealing(ReleasesClient::get, request)
        .await?
        .release
        .unwrap_or_default();
    let masking = Masking::new(&session.console, &release.masked, reveal);
    let wide = session.console.is_wide();
    let text = |view: &ReleaseView| view.text(&masking, wide);
    session.console.print(&ReleaseView::from(&release), text)
}

/// Prints the manifest. A pipe gets the original file unchanged.
async fn manifest(session: &mut Session, release: String) -> Result {
    let release = get(session, release).await?;
    let view = serde_json::json!({ "release_id": release.id, "manifest": release.manifest });
    if session.console.is_json() {
        return session.console.print_json(&view);
    }
    session.console.write_file(&release.manifest)
}

/// Promotes a copy of an earlier release, or reverses a running promotion that is replacing it.
async fn rollback(session: &mut Session, release: String, options: PromoteOptions) -> Result {
    let (app, environment) = (session.app().await?, session.environment());
    let request = |start_empty| RollbackRequest {
        request_id: request_id(),
        app: app.clone(),
        environment: environment.clone(),
        release: release.clone(),
        start_empty,
    };
    let method = ReleasesClient::rollback;
    let result = write_or_offer(session, &environment, method, options.start_empty, request);
    let response = result.await?;
    let receipt = response.receipt.unwrap_or_default();
    let (source, copy) = (response.source_id, receipt.release_id.clone());
    session
        .console
        .line(&format!("Rolling back to {source}... OK, {copy}"))?;
    session.console.id(&copy)?;
    let mut view = PromotionView::started(&receipt, false);
    view.source_id = Some(source);
    let view = promotion::follow(session, receipt, view, true).await?;
    session.console.print_json(&view)
}

/// Creates a release from the build of one release and the variables of another. Both default to
/// the active release.
async fn create_from(session: &mut Session, options: CreateFrom) -> Result {
    let base = pending::before_variables(session, options.promote).await?;
    let active = || "active".to_owned();
    let request = CreateFromRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        build_from: options.build_from.unwrap_or_else(active),
        variables_from: options.env_from.unwrap_or_else(active),
    };
    let step = session.write_step("Creating release... ", ReleasesClient::create_from, request);
    let response = step.await?;
    let mut view = CreatedReleaseView::from(&response);
    session.console.release_id(&view.release_id)?;
    let mut receipt = response.receipt.unwrap_or_default();
    if response.needs_promotion && !options.promote {
        promotion::note_not_live(&mut receipt);
    }
    always_print_notices(session, &receipt);
    if options.promote {
        let promoted = promotion::promote_new(session, &view.release_id, base, options.verbose);
        view.promotion = Some(promoted.await?);
    }
    session.console.print_json(&view)
}
