//! Lists the names that completion offers. Of a long list, only the first page is read.

use fleet_proto::v1;
use fleet_proto::v1::apps_client::AppsClient;
use fleet_proto::v1::builds_client::BuildsClient;
use fleet_proto::v1::certificates_client::CertificatesClient;
use fleet_proto::v1::environments_client::EnvironmentsClient;
use fleet_proto::v1::nodes_client::NodesClient;
use fleet_proto::v1::releases_client::ReleasesClient;
use fleet_proto::v1::resources_client::ResourcesClient;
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
    /// A saved connection to a cluster.
    Context,
    Environment,
    Node,
    Release,
    Resource,
    Service,
    Whitelist,
}

/// Calls the `List` method of a gRPC service with these fields, and returns the rows.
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
            let items = rows!(
                session,
                CertificatesClient,
                ListCertificatesRequest {},
                certificates
            );
            items.map(|certificate| certificate.name).collect()
        }
        Kind::Context => {
            let file = ContextsFile::read(&session.invocation)?;
            file.all().iter().map(|item| item.name.clone()).collect()
        }
        Kind::Environment => {
            let app = session.app().await?;
            let items = rows!(
                session,
                EnvironmentsClient,
                ListEnvironmentsRequest { app },
                environments
            );
            items.map(|environment| environment.name).collect()
        }
        Kind::Node => {
            let nodes = rows!(session, NodesClient, ListNodesRequest {}, nodes);
            nodes.map(|node| node.name).collect()
        }
        Kind::Release => {
            let app = session.app().await?;
            let items = rows!(
                session,
                ReleasesClient,
                ListReleasesRequest { app, environment },
                releases
            );
            // `item.build` is the commit name of the release's build.
            let mut names: Vec<_> = items.flat_map(|item| [item.id, item.build]).collect();
            // Also offer the commit names of builds, which `env load` accepts. Build ids, which
            // start with `B`, are left out.
            let build_names = builds(session).await?.into_iter();
            names.extend(build_names.filter(|name| !name.starts_with('B')));
            names.extend(["active", "previous"].map(str::to_owned));
            names
        }
        Kind::Resource => {
            let app = session.app().await?;
            let items = rows!(
                session,
                ResourcesClient,
                ListResourcesRequest { app, environment },
                resources
            );
            items.map(|resource| resource.name).collect()
        }
        Kind::Service => {
            let app = session.app().await?;
            let items = rows!(
                session,
                ServicesClient,
                ListServicesRequest { app, environment },
                services
            );
            items.map(|service| service.name).collect()
        }
        Kind::Whitelist => {
            let items = rows!(
                session,
                WhitelistsClient,
                ListWhitelistsRequest {},
                whitelists
            );
            items.map(|whitelist| whitelist.name).collect()
        }
    })
}

/// Returns the id and the commit name (such as `8ef9d2f`) of each build.
async fn builds(session: &mut Session) -> Result<Vec<String>> {
    let app = session.app().await?;
    let builds = rows!(session, BuildsClient, ListBuildsRequest { app }, builds);
    Ok(builds.flat_map(|build| [build.id, build.name]).collect())
}
