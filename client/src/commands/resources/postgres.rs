//! `resources switchover` and `resources upgrade`.

use fleet_proto::v1::{
    SwitchOverRequest, UpgradeResourceRequest, resources_client::ResourcesClient,
};

use super::{Result, Session, receipt, request_id};

pub(super) async fn switch_over(session: &mut Session, name: String, force: bool) -> Result {
    let message = format!("Resource {name} is now switching over");
    let request = SwitchOverRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name,
        force,
    };
    session.globals.wait = true;
    let response = session.write(ResourcesClient::switch_over, request).await?;
    receipt::report(session, response.receipt, &message).await
}

pub(super) async fn upgrade(session: &mut Session, name: String, no_confirm: bool) -> Result {
    let request = UpgradeResourceRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name: name.clone(),
        dry_run: false,
    };
    if !no_confirm {
        let dry_run = UpgradeResourceRequest {
            dry_run: true,
            ..request.clone()
        };
        let plan = session.read(ResourcesClient::upgrade, dry_run).await?;
        session.console.eprintln(&format!(
            "This copies {name} from {} to {}. It admits no clients meanwhile. \
             The old data is kept.",
            plan.from, plan.to
        ));
        session.confirm(&name, "Type the name of the resource to upgrade it")?;
    }
    let message = format!("Resource {name} is now being upgraded");
    session.globals.wait = true;
    let response = session.write(ResourcesClient::upgrade, request).await?;
    receipt::report(session, response.receipt, &message).await
}
