//! Users, the rules for CI jobs, and providers.

use fleet_proto::v1::{CiRule, Provider, User};
use serde::Serialize;

use super::List;
use crate::output::{Table, Time};

#[derive(Debug, Serialize)]
pub(crate) struct UserView {
    name: String,
    kind: String,
    created: Time,
    last_used: Time,
    rule: Option<RuleView>,
}

#[derive(Debug, Serialize)]
struct RuleView {
    system: String,
    issuer: String,
    repository: String,
    repository_id: u64,
    r#ref: String,
    job_environment: String,
    pull_requests: bool,
}

impl From<&User> for UserView {
    fn from(user: &User) -> Self {
        let rule = |it: CiRule| RuleView {
            system: it.forge,
            issuer: it.issuer,
            repository: it.repository,
            repository_id: it.repository_id,
            r#ref: it.git_ref,
            job_environment: it.job_environment,
            pull_requests: it.pull_requests,
        };
        Self {
            name: user.name.clone(),
            kind: user.kind.clone(),
            created: Time(user.created),
            last_used: Time(user.last_used),
            rule: user.rule.clone().map(rule),
        }
    }
}

pub(crate) type UserList = List<UserView>;

impl UserList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("name", |it| &it.name)
            .column("kind", |it| &it.kind)
            .column("created", |it| it.created)
            .column("last used", |it| it.last_used)
            .render()
    }

    pub(crate) fn rules(&self) -> String {
        let rules: Vec<_> = self
            .0
            .iter()
            .filter_map(|it| Some((&it.name, it.rule.as_ref()?)))
            .collect();
        Table::ruled(&rules)
            .column("name", |(name, _)| name)
            .column("repository", |(_, it)| {
                format!("{} ({})", it.repository, it.repository_id)
            })
            .column("ref", |(_, it)| &it.r#ref)
            .column("job environment", |(_, it)| &it.job_environment)
            .column("pull requests", |(_, it)| super::yes_no(it.pull_requests))
            .column("issuer", |(_, it)| &it.issuer)
            .render()
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct ProviderView {
    name: String,
    issuer: String,
    client_id: String,
    required_groups: Vec<String>,
    redirect_url: String,
}

impl From<&Provider> for ProviderView {
    fn from(provider: &Provider) -> Self {
        let Provider {
            name,
            issuer,
            client_id,
            required_groups,
            redirect_url,
            ..
        } = provider.clone();
        Self {
            name,
            issuer,
            client_id,
            required_groups,
            redirect_url,
        }
    }
}

pub(crate) type ProviderList = List<ProviderView>;

impl ProviderList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("name", |it| &it.name)
            .column("issuer", |it| &it.issuer)
            .column("required groups", |it| it.required_groups.join(","))
            .column("redirect url", |it| &it.redirect_url)
            .render()
    }
}
