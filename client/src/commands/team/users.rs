//! `user`, `robot` and `trust`. A rule for CI jobs is a kind of robot.

use fleet_proto::v1::{
    AddUserRequest, AddUserResponse, CiRule, ListUsersRequest, User, UserRequest,
    users_client::UsersClient,
};
use serde_json::json;

use crate::args::{GrantOptions, NewUser, RobotVerb, TrustAdd, TrustVerb, UserVerb};
use crate::commands::{receipt, scope};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::output::escape;
use crate::session::Session;
use crate::view::UserList;

pub(super) async fn user(session: &mut Session, verb: UserVerb) -> Result {
    match verb {
        UserVerb::List => list(session, "", UserList::text).await,
        UserVerb::Invite(NewUser { name, grant }) => {
            let request = request(session, name, grant).await?;
            let added = session.write(UsersClient::invite, request).await?;
            let (name, invitation) = (escape(&added.name), escape(&added.invitation));
            let link = match added.link.as_str() {
                "" => String::new(),
                link => format!("\n\nOr, for a browser:\n\n{}", escape(link)),
            };
            report(
                session,
                added,
                &format!(
                    "Send this command to {name}. It works once, within 3 days:\n\nfleet login '{invitation}'{link}"
                ),
            )
        }
        UserVerb::Remove { name } => remove(session, name, "").await,
        UserVerb::Unblock { name } => {
            let (request_id, message) = (request_id(), format!("{name} can sign in again"));
            let response = session
                .write(UsersClient::unblock, UserRequest { request_id, name })
                .await?;
            receipt::report(session, response.receipt, &message).await
        }
    }
}

pub(super) async fn robot(session: &mut Session, verb: RobotVerb) -> Result {
    match verb {
        RobotVerb::List => list(session, "robot", UserList::text).await,
        RobotVerb::Add(NewUser { name, grant }) => {
            let request = request(session, name, grant).await?;
            let added = session.write(UsersClient::add_robot, request).await?;
            let name = escape(&added.name);
            report(
                session,
                added,
                &format!(
                    "Added robot {name}. For its token: fleet token create NAME --user {name}"
                ),
            )
        }
        RobotVerb::Remove { name } => remove(session, name, "robot").await,
    }
}

pub(super) async fn trust(session: &mut Session, verb: TrustVerb) -> Result {
    match verb {
        TrustVerb::List => list(session, "ci", UserList::rules).await,
        TrustVerb::Add(options) => add_rule(session, options).await,
        TrustVerb::Remove { name } => remove(session, name, "ci").await,
    }
}

async fn add_rule(session: &mut Session, mut options: TrustAdd) -> Result {
    options
        .grant
        .role
        .get_or_insert_with(|| "deployer".to_owned());
    let mut request = request(session, options.name.unwrap_or_default(), options.grant).await?;
    let grant = format!("{} on {}", request.role, request.scope);
    request.rule = Some(CiRule {
        forge: options.system,
        issuer: options.issuer.unwrap_or_default(),
        repository: options.repository,
        repository_id: options.repository_id.unwrap_or_default(),
        git_ref: options.git_ref.unwrap_or_default(),
        job_environment: options.job_environment.unwrap_or_default(),
        pull_requests: options.pull_requests,
    });
    let added = session.write(UsersClient::add_robot, request).await?;
    let message = escape(&format!(
        "These jobs act as {}, which is {grant}",
        added.name
    ));
    report(session, added, &message)
}

async fn request(
    session: &mut Session,
    name: String,
    grant: GrantOptions,
) -> Result<AddUserRequest> {
    let scope = match grant.role {
        Some(_) => scope::required(session, grant.scope).await?,
        None if scope::optional(session, grant.scope).await?.is_empty() => String::new(),
        None => return Err(Failure::usage("a scope needs --role")),
    };
    Ok(AddUserRequest {
        request_id: request_id(),
        name,
        role: grant.role.unwrap_or_default(),
        scope,
        rule: None,
    })
}

fn report(session: &mut Session, added: AddUserResponse, text: &str) -> Result {
    let (receipt, invitation) = (
        added.receipt.unwrap_or_default(),
        Some(added.invitation).filter(|it| !it.is_empty()),
    );
    let view = json!({"name": added.name, "invitation": invitation, "link": added.link, "notices": receipt.notices});
    session.console.print(&view, |_| format!("{text}\n"))?;
    receipt::print_notices(session, &receipt);
    Ok(())
}

/// An empty `kind` selects all.
async fn fetch(session: &mut Session, kind: &str) -> Result<Vec<User>> {
    let mut users = session
        .read(
            UsersClient::list,
            ListUsersRequest {
                stale: session.globals.stale,
            },
        )
        .await?
        .users;
    users.retain(|user| ["", &user.kind].contains(&kind));
    Ok(users)
}

async fn list(session: &mut Session, kind: &str, text: fn(&UserList) -> String) -> Result {
    let list = UserList::new(&fetch(session, kind).await?);
    session.console.print(&list, text)
}

async fn remove(session: &mut Session, name: String, kind: &str) -> Result {
    if !kind.is_empty()
        && !fetch(session, kind)
            .await?
            .iter()
            .any(|user| user.name == name)
    {
        let message = format!("there is no user {name} of the kind {kind}");
        return Err(Failure::not_found("UNKNOWN_USER", message).hint("list them: fleet user list"));
    }
    let (request_id, message) = (
        request_id(),
        format!("Removed {name}, with all roles, tokens and SSH keys"),
    );
    let response = session
        .write(UsersClient::remove, UserRequest { request_id, name })
        .await?;
    receipt::report(session, response.receipt, &message).await
}
