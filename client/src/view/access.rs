//! Grants, tokens, and the identity of the caller.

use fleet_proto::v1::{AccessToken, Grant, ListGrantsResponse, WhoAmIResponse};
use serde::Serialize;

use super::List;
use crate::output::{Block, Table, Time};

#[derive(Debug, Serialize)]
struct GrantView {
    subject: String,
    role: String,
    scope: String,
    effective_role: String,
}

impl From<&Grant> for GrantView {
    fn from(grant: &Grant) -> Self {
        let Grant {
            subject,
            role,
            scope,
            effective_role,
        } = grant.clone();
        Self {
            subject,
            role,
            scope,
            effective_role,
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct AccessView {
    grants: List<GrantView>,
    app_creators: Vec<String>,
    keys_without_user: Vec<String>,
}

impl From<ListGrantsResponse> for AccessView {
    fn from(response: ListGrantsResponse) -> Self {
        Self {
            grants: List::new(&response.grants),
            app_creators: response.app_creators,
            keys_without_user: response.keys_without_user,
        }
    }
}

impl AccessView {
    pub(crate) fn text(&self) -> String {
        let through = |it: &GrantView| {
            let reduced = if it.role == it.effective_role {
                ""
            } else {
                " (the environment is protected)"
            };
            format!("{} on {}{reduced}", it.role, it.scope)
        };
        let table = Table::ruled(&self.grants.0)
            .column("who", |it| &it.subject)
            .column("role", |it| &it.effective_role)
            .column("through", through);
        let mut block = Block::default();
        block.optional_row("may create apps", self.app_creators.join(", "));
        block.optional_row("SSH keys without a user", self.keys_without_user.join(", "));
        match block.is_empty() {
            true => table.render(),
            false => format!("{}\n{}", table.render(), block.render_plain()),
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct AccessTokenView {
    id: String,
    user: String,
    kind: String,
    name: String,
    limit: String,
    created: Time,
    expires: Time,
    last_used: Time,
}

impl From<&AccessToken> for AccessTokenView {
    fn from(token: &AccessToken) -> Self {
        let AccessToken {
            id,
            user,
            kind,
            name,
            limit,
            ..
        } = token.clone();
        let [created, expires, last_used] =
            [token.created, token.expires, token.last_used].map(Time);
        Self {
            id,
            user,
            kind,
            name,
            limit,
            created,
            expires,
            last_used,
        }
    }
}

pub(crate) type AccessTokenList = List<AccessTokenView>;

impl AccessTokenList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("id", |it| &it.id)
            .column("user", |it| &it.user)
            .column("kind", |it| &it.kind)
            .column("name", |it| &it.name)
            .column("limit", |it| &it.limit)
            .column("expires", |it| it.expires)
            .column("last used", |it| it.last_used)
            .render()
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct IdentityView {
    user: String,
    cluster: String,
    /// `None` for the operator token.
    token: Option<AccessTokenView>,
    grants: List<GrantView>,
    groups: Vec<String>,
    may_create_apps: bool,
    addresses: Vec<String>,
    ca_fingerprints: Vec<String>,
}

impl From<&WhoAmIResponse> for IdentityView {
    fn from(me: &WhoAmIResponse) -> Self {
        Self {
            user: me.user.clone(),
            cluster: me.cluster.clone(),
            token: me.token.as_ref().map(Into::into),
            grants: List::new(&me.grants),
            groups: me.groups.clone(),
            may_create_apps: me.may_create_apps,
            addresses: me.addresses.clone(),
            ca_fingerprints: me.ca_fingerprints.clone(),
        }
    }
}

impl IdentityView {
    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        block.row("user", &self.user);
        for GrantView {
            subject,
            role,
            scope,
            ..
        } in &self.grants.0
        {
            let through = if *subject == self.user {
                String::new()
            } else {
                format!(", through {subject}")
            };
            block.row("role", format!("{role} on {scope}{through}"));
        }
        block.optional_row(
            "may create apps",
            if self.may_create_apps { "yes" } else { "" },
        );
        block.optional_row("groups", self.groups.join(", "));
        if let Some(token) = &self.token {
            block.row(
                "token",
                format!("{} ({}), until {}", token.id, token.kind, token.expires),
            );
            block.optional_row("limited to", &token.limit);
        }
        block.row("cluster", &self.cluster);
        block.row("addresses", self.addresses.join(","));
        block.row("ca fingerprint", self.ca_fingerprints.join(","));
        block.render_plain()
    }
}
