//! `login`, `logout` and `whoami`.

use fleet_proto::LOGIN_PATH;
use fleet_proto::v1::{
    DescribeSignInRequest, RedeemRequest, RevokeAccessTokenRequest, WhoAmIRequest, WhoAmIResponse,
    access_tokens_client::AccessTokensClient, sign_in_client::SignInClient,
    users_client::UsersClient,
};

use crate::args::{LoginArgs, admin_name};
use crate::connection::{Target, request_id};
use crate::context::{self, Context, ContextsFile, LOGIN_OVER_SSH, joined};
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::hosts::Hosts;
use crate::session::Session;
use crate::view::IdentityView;

const SCHEME: &str = "fleet://";

pub(super) async fn login(session: &mut Session, mut options: LoginArgs) -> Result {
    match options.target.take_if(|it| is_ssh_destination(it)) {
        Some(host) => Box::pin(invite_over_ssh(session, host, &mut options)).await?,
        None if options.user.is_some() => {
            let failure = Failure::usage("--user is only for signing in over SSH");
            return Err(failure.hint("name a server: fleet login root@HOST --user NAME"));
        }
        None => {}
    }
    let me = sign_in(session, options).await?;
    show(session, &me)
}

/// A damaged invitation must not reach `ssh`, which would send its secret as a user name.
fn is_ssh_destination(target: &str) -> bool {
    target.starts_with("ssh://") || target.contains('@') && !target.contains([':', '/'])
}

/// Lets root on the control node `host` invite the user, and puts the invitation in `options`.
async fn invite_over_ssh(session: &mut Session, host: String, options: &mut LoginArgs) -> Result {
    if options.token_file.is_some() || options.ca_fingerprint.is_some() {
        let message = "signing in over SSH takes neither --token-file nor --ca-fingerprint";
        return Err(Failure::usage(message));
    }
    let mut hosts = Hosts::connect(session, &[host], &[]).await?;
    let host = &hosts.facts[0];
    if host.identity.is_none() || !host.has_role("control") {
        let hint = "name another server of the cluster; fleet cluster create makes a new cluster";
        return Err(host.refusal("it is not a control node").hint(hint));
    }
    // Behind NAT, the invitation may have only private addresses.
    options.addresses.extend(host.api_addresses());
    let user = admin_name(options.user.take(), session.invocation.variable("USER"));
    let invitation = hosts.invite_admin(&user).await.map_err(|failure| {
        failure.hint("--user chooses another name; fleet status on that host shows whether the cluster works")
    })?;
    options.target = Some(invitation);
    Ok(())
}

/// Stores a context and makes it the current one. Further calls of `session` use it.
pub(in crate::commands) async fn sign_in(
    session: &mut Session,
    options: LoginArgs,
) -> Result<WhoAmIResponse> {
    let mut file = ContextsFile::read(&session.invocation)?;
    // An invitation works only once, so find out first whether its token can be stored.
    file.write()?;
    let target = match (options.token_file.as_deref(), options.target.as_deref()) {
        (Some(path), _) => Target {
            token: crate::commands::context::token(session, Some(path), "")?.unwrap_or_default(),
            ..cluster(session, &options).await?
        },
        (None, Some(invitation)) if invitation.starts_with(SCHEME) => {
            redeem(session, invitation, &options, &file).await?
        }
        (None, _) => {
            let invitation = ask(session, &options).await?;
            redeem(session, &invitation, &options, &file).await?
        }
    };
    session.connect_to(target.clone())?;
    let me = identity(session).await?;
    let mut name = options
        .name
        .unwrap_or_else(|| format!("{}@{}", me.user, me.cluster));
    while file
        .find(&name)
        .is_ok_and(|known| !is_same_cluster(known, &target))
    {
        name += "-2";
    }
    let app = session
        .globals
        .app
        .clone()
        .or_else(|| file.find(&name).ok()?.app.clone());
    let addresses = joined([target.addresses, me.addresses.clone()]);
    file.put(Context {
        name: name.clone(),
        addresses,
        token: target.token,
        ca_fingerprints: me.ca_fingerprints.clone(),
        app,
    });
    file.switch(&name)?;
    file.write()?;
    session
        .console
        .line(&format!("Signed in. Context {name} is in use."))?;
    for variable in ["FLEET_TOKEN", "FLEET_ADDRESSES", "FLEET_CONTEXT"] {
        if session
            .invocation
            .variable(variable)
            .is_some_and(|value| value != name)
        {
            session.console.warn(format!(
                "{variable} is set, and takes precedence over this context"
            ));
        }
    }
    Ok(me)
}

/// Returns the cluster that the options name, or else the current one.
async fn cluster(session: &Session, options: &LoginArgs) -> Result<Target> {
    let addresses = joined([
        Vec::from_iter(options.target.clone()),
        options.addresses.clone(),
    ]);
    if addresses.is_empty() {
        return context::resolve(&session.invocation, session.globals.rack.as_deref()).await;
    }
    let fingerprint = options
        .ca_fingerprint
        .as_deref()
        .or(session.invocation.variable("FLEET_CA_FINGERPRINT"));
    let fingerprint = fingerprint.ok_or_else(|| {
        Failure::usage("an address needs --ca-fingerprint").hint(format!(
            "an invitation begins with fleet://, and a sign-in page with https://; {LOGIN_OVER_SSH}"
        ))
    })?;
    Ok(Target {
        addresses,
        ca_fingerprints: context::split(fingerprint),
        origin: "the command".to_owned(),
        ..Target::default()
    })
}

/// Names the sign-in page if there is one, and reads an invitation.
async fn ask(session: &mut Session, options: &LoginArgs) -> Result<String> {
    let page = options
        .target
        .as_deref()
        .and_then(|it| reqwest::Url::parse(it).ok());
    let page = match page.filter(|url| matches!(url.scheme(), "http" | "https")) {
        Some(url) => url.origin().ascii_serialization() + LOGIN_PATH,
        None => match page_of_cluster(session, options).await {
            Err(_) if options.target.is_none() => String::new(),
            page => page?,
        },
    };
    if !page.is_empty() {
        session.console.eprintln(&format!("Sign in at {page}"));
    }
    match session.console.stdin_is_terminal {
        true => {
            if page.is_empty() {
                let ways = format!("Ask an admin for an invitation; {LOGIN_OVER_SSH}");
                session.console.eprintln(&ways);
            }
            session.console.read_hidden("Invitation: ")
        }
        false => session.console.read_line(),
    }
}

async fn page_of_cluster(session: &mut Session, options: &LoginArgs) -> Result<String> {
    let connection = session.connect_to(cluster(session, options).await?)?;
    Ok(connection
        .read(SignInClient::describe, DescribeSignInRequest {})
        .await?
        .url)
}

async fn redeem(
    session: &mut Session,
    invitation: &str,
    options: &LoginArgs,
    file: &ContextsFile,
) -> Result<Target> {
    let parts = invitation.trim().split_once(SCHEME).and_then(|(_, rest)| {
        let (secret, rest) = rest.split_once('@')?;
        Some((secret, rest.split_once('/')?))
    });
    let (secret, (addresses, fingerprints)) = parts.ok_or_else(|| {
        Failure::usage("this is not a complete invitation")
            .hint(format!("it begins with fleet://, and an admin creates one with fleet user invite NAME; {LOGIN_OVER_SSH}"))
    })?;
    let mut target = Target {
        ca_fingerprints: context::split(fingerprints),
        origin: "the invitation".to_owned(),
        ..Target::default()
    };
    // The nodes may know only their private addresses.
    let known = file
        .all()
        .iter()
        .find(|known| is_same_cluster(known, &target));
    let named = options.target.clone().filter(|it| !it.contains("://"));
    let known = known.map(|it| it.addresses.clone()).unwrap_or_default();
    target.addresses = joined([
        options.addresses.clone(),
        Vec::from_iter(named),
        known,
        context::split(addresses),
    ]);
    let request = RedeemRequest {
        request_id: request_id(),
        secret: secret.to_owned(),
        name: crate::user::name(&session.invocation),
    };
    let issued = session
        .connect_to(target.clone())?
        .write(SignInClient::redeem, request)
        .await;
    let hint =
        "the invitation is still valid; to reach a node at another address: --address HOST:PORT";
    let issued = issued.map_err(|failure| failure.hint_for(Exit::Unreachable, hint))?;
    Ok(Target {
        token: issued.secret,
        ..target
    })
}

fn is_same_cluster(known: &Context, target: &Target) -> bool {
    known
        .ca_fingerprints
        .iter()
        .any(|it| target.ca_fingerprints.contains(it))
}

pub(super) async fn logout(session: &mut Session) -> Result {
    let mut file = ContextsFile::read(&session.invocation)?;
    let target = context::resolve(&session.invocation, session.globals.rack.as_deref()).await?;
    let name = file
        .all()
        .iter()
        .find(|it| it.token == target.token)
        .map(|it| it.name.clone());
    let name =
        name.ok_or_else(|| Failure::usage("the token in use does not come from a context"))?;
    match identity(session)
        .await
        .map(|me| me.token.filter(|token| token.kind == "login"))
    {
        Ok(Some(token)) => {
            let request = RevokeAccessTokenRequest {
                request_id: request_id(),
                id: token.id,
            };
            session.write(AccessTokensClient::revoke, request).await?;
        }
        Ok(None) => {
            let message =
                format!("context {name} has an API or operator token, which others may use too");
            return Err(
                Failure::usage(message).hint(format!("to forget it: fleet context remove {name}"))
            );
        }
        Err(failure) if failure.reason == "UNAUTHENTICATED" => {}
        Err(failure) => return Err(failure),
    }
    file.remove(&name)?;
    file.write()?;
    session.console.print_field(
        "context",
        &name,
        &format!("Signed out. Context {name} is removed."),
    )
}

pub(super) async fn whoami(session: &mut Session) -> Result {
    let me = identity(session).await?;
    show(session, &me)
}

async fn identity(session: &mut Session) -> Result<WhoAmIResponse> {
    session
        .read(
            UsersClient::who_am_i,
            WhoAmIRequest {
                stale: session.globals.stale,
            },
        )
        .await
}

fn show(session: &mut Session, me: &WhoAmIResponse) -> Result {
    session
        .console
        .print(&IdentityView::from(me), IdentityView::text)?;
    if me.grants.is_empty() && !me.may_create_apps {
        session.console.notes(&[format!(
            "you have no role yet; an admin can run: fleet access grant {} ROLE SCOPE",
            me.user
        )]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_an_invitation_is_taken_for_a_server() {
        for host in ["root@one", "ssh://one", "ssh://admin@[::1]:2200"] {
            assert!(is_ssh_destination(host), "{host}");
        }
        let invitation = "fleet://fleet_0123@10.0.0.1:7400/abcd";
        for start in 0..invitation.len() {
            assert!(!is_ssh_destination(&invitation[start..]), "{start}");
        }
        for other in ["10.0.0.1:7400", "https://ada@example.org", "one"] {
            assert!(!is_ssh_destination(other), "{other}");
        }
    }
}
