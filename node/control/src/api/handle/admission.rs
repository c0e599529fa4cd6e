//! Checks a call against the rule of its method.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    State,
    ids::{AppName, EnvironmentName, RequestId},
    rules::{
        permission::{Need, Principal},
        visibility,
    },
    team::{Credential, Role, Scope},
};
use tokio::time::timeout;
use tonic::Status;

use super::{Api, Inner};
use crate::{
    api::rule::{Kind, Node, Rule, Target},
    api::{input::Input, resolve},
    auth::{call::Call, caller::Caller},
    context::Context,
    errors::invalid_field,
};

/// How long a call that works without a quorum waits for one.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

impl Api {
    pub(in crate::api) async fn admit(
        context: &Arc<Context>,
        caller: Caller,
        name: &'static str,
        rule: Rule,
        input: &mut Input,
    ) -> Result<Self, Status> {
        if caller.credential == Credential::Anonymous && rule.target != Target::Public {
            return Err(Status::unauthenticated("this call needs a token"));
        }
        let stale = input.flag("stale") == Some(true);
        // This node may not have applied the last grant or revocation yet.
        let checked = match (&caller.credential, rule.node) {
            _ if stale => None,
            (Credential::Operator(_) | Credential::Node(_), _) => None,
            (_, Node::Any | Node::Leader) => Some(context.quorum_read().await?),
            _ => timeout(QUORUM_TIMEOUT, context.quorum_read())
                .await
                .ok()
                .and_then(Result::ok),
        };
        let call = Arc::new(Call::new(context, caller, name)?);
        call.set_detail(&input.names());
        let reveals =
            rule.reveals_to.is_some() && input.flag("reveal").unwrap_or(call.is_operator());
        let shows_output = match &checked {
            Some(state) => check(&call, state, rule, reveals, input)?,
            None => check(&call, &context.local_state(), rule, reveals, input)?,
        };
        let api = Self(Arc::new(Inner {
            context: context.clone(),
            call,
            rule,
            reveals,
            shows_output: shows_output.into(),
            checked: checked.into(),
            committed: 0.into(),
            view: None.into(),
        }));
        if reveals || rule.kind == Kind::Audited {
            Box::pin(api.record_first()).await?;
        }
        Ok(api)
    }

    /// The operator needs secrets most when the cluster is broken, so only others must wait.
    async fn record_first(&self) -> Result<(), Status> {
        if !self.is_operator() {
            return self.commit_record().await;
        }
        let call = self.call();
        let record = tokio::spawn(async move {
            if let Err(status) = call.commit_record().await {
                tracing::warn!(caller = ?call.caller, error = status.message(), "a call is missing from the audit log");
            }
        });
        let _ = timeout(QUORUM_TIMEOUT, record).await;
        Ok(())
    }

    /// Resolves an app among all that the caller can view, whichever role the method needs.
    pub(in crate::api) fn visible_app(&self, name: &str) -> Result<AppName, Status> {
        visible_app(&self.principal(&self.0.context.local_state())?, name)
    }

    /// Returns the refusal for an environment in which the caller lacks the role of the method.
    /// Without it, the view would only make the environment look missing.
    pub(in crate::api) fn require_environment(
        &self,
        app: &AppName,
        environment: &str,
    ) -> Result<(), Status> {
        let state = self.0.context.local_state();
        let role = self.0.rule.target.role().unwrap_or(Role::Viewer);
        self.require(Need::All(
            role,
            environment_scope(&state, app, environment)?,
        ))
    }

    /// A former name still routes to its app, so only an admin of that app may give it to another one.
    /// Returns a warning if that happens.
    pub(in crate::api) fn take_name(
        &self,
        name: &str,
        by: Option<&AppName>,
    ) -> Result<Option<String>, Status> {
        let state = self.0.context.local_state();
        let Some(app) = state
            .app_once_named(name)
            .map(|it| &it.name)
            .filter(|it| it.as_str() != name && Some(*it) != by)
        else {
            return Ok(None);
        };
        match self.allows(&Need::All(Role::Admin, app.into())) {
            true => Ok(Some(format!(
                "the hosts and webhooks with the name {name} led to {app}, and now belong to this app"
            ))),
            false => Err(Status::permission_denied(format!(
                "{name} is the former name of an app, and only its admins can reuse it"
            ))),
        }
    }
}

/// Returns whether the caller may read the output of all processes that the request selects.
fn check(
    call: &Call,
    state: &State,
    rule: Rule,
    reveals: bool,
    input: &mut Input,
) -> Result<bool, Status> {
    let principal = call.principal(state)?;
    // The retry of a rotation comes with the token that it has replaced.
    let is_retry = || {
        call.is_operator()
            && state
                .cached_responses
                .contains_key(&RequestId(input.text("request_id").into()))
    };
    if rule.needs_sign_in && !is_retry() {
        call.require(Need::SignIn)?;
    }
    let target = rule.target_with(reveals);
    if principal.allows(&Need::CLUSTER_ADMIN) {
        // The handler reports unknown names. It can also act on an app that was deleted.
        call.require(Need::CLUSTER_ADMIN)?;
        if let Ok(Some(Need::All(_, scope) | Need::Part(_, scope))) =
            need(&principal, target, input)
        {
            call.set_scope(scope);
        }
        return Ok(true);
    }
    let need = need(&principal, target, input).inspect_err(|_| {
        // The command line tries the name of its directory as an app, so reads are not recorded.
        if rule.kind != Kind::Read || reveals {
            call.note_refusal();
        }
    })?;
    if let Some(Need::All(_, scope) | Need::Part(_, scope)) = &need
        && let Some(app) = scope.app.as_ref().filter(|_| input.text("app").is_empty())
    {
        input.set_app(app.as_str());
    }
    let selected = match &need {
        Some(Need::All(_, scope) | Need::Part(_, scope)) => scope.clone(),
        _ => Scope {
            app: AppName::parse(input.text("app")).ok(),
            environment: EnvironmentName::parse(input.text("environment")).ok(),
        },
    };
    need.map_or(Ok(()), |need| call.require(need))?;
    Ok(target.role() >= Some(Role::Deployer) || reads_all_logs(&principal, &selected))
}

fn need(principal: &Principal<'_>, target: Target, input: &Input) -> Result<Option<Need>, Status> {
    let app = || visible_app(principal, input.text("app"));
    let environment = |field| environment_scope(principal.state, &app()?, input.text(field));
    Ok(Some(match target {
        Target::Public | Target::Anyone | Target::Visible | Target::Process(_) => return Ok(None),
        Target::CreateApps => Need::CreateApps,
        Target::App(role) if input.text("environment").is_empty() => {
            Need::Part(role, (&app()?).into())
        }
        Target::Environment(role) | Target::App(role) => {
            Need::All(role, environment("environment")?)
        }
        Target::NewEnvironment(role) => Need::All(role, environment("name")?),
        Target::WholeApp(role) => Need::All(role, (&app()?).into()),
        Target::Named(role) => {
            let scope = resolve::scope(input.text("scope"))?;
            scope
                .app
                .iter()
                .try_for_each(|app| visible_app(principal, app.as_str()).map(drop))?;
            Need::All(role, scope)
        }
        Target::Somewhere(role) => Need::Part(role, Scope::CLUSTER),
        Target::Cluster(role) => Need::All(role, Scope::CLUSTER),
    }))
}

fn visible_app(principal: &Principal<'_>, name: &str) -> Result<AppName, Status> {
    let state = principal.state;
    let is_visible = |app: &&AppName| state.apps.contains_key(*app) && principal.sees(app);
    let found = match name {
        "" => {
            let mut apps = state.apps.keys().filter(is_visible);
            apps.next().filter(|_| apps.next().is_none()).cloned()
        }
        _ => AppName::parse(name).iter().find(is_visible).cloned(),
    };
    found.map_or_else(
        || resolve::app(&visibility::view(principal, Role::Viewer), name),
        Ok,
    )
}

/// It does not check that the environment exists, so a refusal does not reveal that.
fn environment_scope(state: &State, app: &AppName, name: &str) -> Result<Scope, Status> {
    let environment = match (name, state.apps.get(app)) {
        ("", Some(app)) => app.default_environment.clone(),
        _ => EnvironmentName::parse(name).map_err(|error| {
            invalid_field(
                "environment",
                error.to_string(),
                "list them: fleet env list",
            )
        })?,
    };
    Ok(Scope {
        app: Some(app.clone()),
        environment: Some(environment),
    })
}

fn reads_all_logs(principal: &Principal<'_>, selected: &Scope) -> bool {
    let all = principal.state.environments.keys().map(Scope::from);
    let mut visible = all.filter(|it| selected.includes(it) && principal.has(Role::Viewer, it));
    principal.allows(&Need::Part(Role::Deployer, selected.clone()))
        && visible.all(|it| principal.has(Role::Deployer, &it))
}
