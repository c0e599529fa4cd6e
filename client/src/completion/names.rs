//! Lists the names that completion offers. Of a long list, only the first page is read.

use fleet_proto::v1;
use fleet_proto::v1::apps_client::AppsClient;
use fleet_proto::v1::builds_client::BuildsClient;
use fleet_proto::v1::certificates_client::CertificatesClient;
use fleet_proto::v1::environments_client::EnvironmentsClient;
use fleet_proto::v1::nodes_client::NodesClient;
use fleet_proto::v1::releases_client::ReleasesClient;
use fleet_proto::v1::services_client::ServicesClient;
use fleet_proto::v1::whitelists_client::WhitelistsClient;

use crate::context::ContextsFile;
use crate::failure::Result;
use crate::session::Session;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    App,
    Build,
    Certificate,
    Context,
    Environment,
    Node,
    Release,
    Service,
    Whitelist,
}

/// Calls `List` of a service with these fields, and returns the rows.
macro_rules! rows {
    ($session:ident, $client:ident, $request:ident { $($field:ident),* }, $rows:ident) => {{
        #[allow(clippy::needless_update, reason = "some requests have no other fields")]
        let request = v1::$request {
            stale: $session.globals.stale,
            $($field,)*
            ..Default::default()
        };
        Box::pin($session.read($client::list, request)).await?.$rows.into_iter()
    }};
}

pub(super) async fn list(session: &mut Session, kind: Kind) -> Result<Vec<String>> {
    let environment = session.environment();
    Ok(match kind {
        Kind::App => {
            let apps = rows!(session, AppsClient, ListAppsRequest {}, apps);
            apps.map(|app| app.name).collect()
        }
        Kind::Build => builds(session).await?,
        Kind::Certificate => {
            let all = rows!(
                session,
                CertificatesClient,
                ListCertificatesRequest {},
                certificates
            );
            all.map(|certificate| certificate.name).collect()
        }
        Kind::Context => {
            let file = ContextsFile::read(&session.invocation)?;
            file.all().iter().map(|one| one.name.clone()).collect()
        }
        Kind::Environment => {
            let app = session.app().await?;
            let all = rows!(
                session,
                EnvironmentsClient,
                ListEnvironmentsRequest { app },
                environments
            );
            all.map(|environment| environment.name).collect()
        }
        Kind::Node => {
            let nodes = rows!(session, NodesClient, ListNodesRequest {}, nodes);
            nodes.map(|node| node.name).collect()
        }
        Kind::Release => {
            let app = session.app().await?;
            let all = rows!(
                session,
                ReleasesClient,
                ListReleasesRequest { app, environment },
                releases
            );
            let mut names: Vec<_> = all.flat_map(|one| [one.id, one.build]).collect();
            // A build can be loaded by its git name before the environment has a release of it.
            let library = builds(session).await?.into_iter();
            names.extend(library.filter(|name| !name.starts_with('B')));
            names.extend(["active", "previous"].map(str::to_owned));
            names
        }
        Kind::Service => {
            let app = session.app().await?;
            let all = rows!(
                session,
                ServicesClient,
                ListServicesRequest { app, environment },
                services
            );
            all.map(|service| service.name).collect()
        }
        Kind::Whitelist => {
            let all = rows!(
                session,
                WhitelistsClient,
                ListWhitelistsRequest {},
                whitelists
            );
            all.map(|whitelist| whitelist.name).collect()
        }
    })
}

/// Returns the ids and git names of builds.
async fn builds(session: &mut Session) -> Result<Vec<String>> {
    let app = session.app().await?;
    let builds = rows!(session, BuildsClient, ListBuildsRequest { app }, builds);
    Ok(builds.flat_map(|build| [build.id, build.name]).collect())
}
