//! `fleet release`: lists, creates and destroys the builds of an app. These commands call a build a
//! "release", and refer to it by a name such as `8ef9d2f`.

mod create;

use fleet_proto::v1::DestroyBuildRequest;
use fleet_proto::v1::builds_client::BuildsClient;

use super::{builds, receipt};
use crate::args::ReleaseVerb;
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::BuildList;

pub(super) async fn run(session: &mut Session, verb: ReleaseVerb) -> Result {
    match verb {
        ReleaseVerb::List => {
            let list = builds::list(session, None).await?;
            session
                .console
                .print_columns(&list, BuildList::table_by_name)
        }
        ReleaseVerb::Create(options) => create::run(session, options).await,
        ReleaseVerb::Destroy { release } => destroy(session, release).await,
    }
}

async fn destroy(session: &mut Session, build: String) -> Result {
    let request = DestroyBuildRequest {
        request_id: request_id(),
        app: session.app().await?,
        build,
    };
    let response = session.write(BuildsClient::destroy, request).await?;
    let message = format!("Release {} is destroyed", response.name);
    receipt::report(session, response.receipt, &message).await
}
