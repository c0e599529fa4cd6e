//! The scope of a grant, token, channel or filter.

use crate::failure::{Failure, Result};
use crate::session::Session;

/// Returns `named`, or the scope of `-a` and `-e`. It is empty if none of these is given.
pub(super) async fn optional(session: &mut Session, named: Option<String>) -> Result<String> {
    match (
        named,
        session.globals.app.clone(),
        session.globals.env.clone(),
    ) {
        (None, None, None) => Ok(String::new()),
        (Some(only), None, None) | (None, Some(only), None) if only.is_empty() => {
            Err(Failure::usage("the scope is empty"))
        }
        (Some(only), None, None) | (None, Some(only), None) => Ok(only),
        (Some(_), ..) => Err(Failure::usage("give either a scope, or -a and -e")),
        (None, Some(app), Some(environment)) => Ok(format!("{app}/{environment}")),
        (None, None, Some(environment)) => {
            let name = session.app().await?;
            let app = session.get_app(name, session.globals.stale).await?;
            Ok(format!("{}/{environment}", app.name))
        }
    }
}

pub(super) async fn required(session: &mut Session, named: Option<String>) -> Result<String> {
    let scope = Some(optional(session, named).await?).filter(|scope| !scope.is_empty());
    scope.ok_or_else(|| {
        Failure::usage("a role needs a scope")
            .hint("add -a APP, -a APP -e ENV, or -a '*' for the whole cluster")
    })
}
