//! Saves and removes the SQL scripts of an app. They run in the database of a new clone.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, checks::find_app};
use crate::{
    State,
    cluster::event,
    data::sql_script::{MAX_SCRIPTS, SqlScript},
    ids::AppName,
    rules::reference,
};

/// A change of the SQL scripts of an app. It does not affect clones that are being created.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum SqlScriptChange {
    /// Replaces a script with the same name.
    #[wire(2)]
    Save(SqlScript),
    #[wire(3)]
    Remove { name: String },
}

pub(super) fn change(
    state: &mut State,
    name: &AppName,
    change: SqlScriptChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let mut app = find_app(state, name)?.clone();
    let (script, event) = match change {
        SqlScriptChange::Save(script) => {
            script.check()?;
            let name = script.name.clone();
            app.sql_scripts.insert(name.clone(), script);
            (name, event::sql_script::saved("saved"))
        }
        SqlScriptChange::Remove { name } => {
            reference::sql_script(state, &app.name, &name)?;
            app.sql_scripts.remove(&name);
            (name, event::sql_script::removed("removed"))
        }
    };
    if app.sql_scripts.len() > MAX_SCRIPTS {
        let message = format!("an app has at most {MAX_SCRIPTS} SQL scripts");
        return Err(Rejection::new(Code::LimitReached, message).hint(format!(
            "remove one: fleet config sql remove NAME -a {name}"
        )));
    }
    app.revision = state.index;
    state.apps.insert(name.clone(), app);
    let event = event.after(format!("SQL script {script}"));
    state.record_for_app(actor, name, script, event);
    Ok(Detail::Done)
}
