//! `fleet.v1.Users`.

use std::collections::BTreeMap;

use fleet_model::{
    State, Time,
    command::TeamChange,
    rules::permission::{self, Need},
    status::remaining_access,
    team::ci::{Forge, Rule},
    team::{GROUP_PREFIX, Grant, Role, Subject, Token, TokenKind, UserKind, is_name_char},
};
use fleet_proto::v1::{self, users_server::Users};
use tonic::{Request, Status};

use super::{
    Api, Reply, access_tokens, grants, instant, message, methods::METHODS, non_empty, or_empty,
    receipt, reply, strings,
};
use crate::{
    auth::{authority::fingerprints, tokens},
    errors::{invalid, invalid_field, rejected},
    identity::{ci, secure_url},
};

const MAX_RULE_BYTES: usize = 2048;

#[tonic::async_trait]
impl Users for Api {
    async fn who_am_i(&self, call: Request<v1::WhoAmIRequest>) -> Reply<v1::WhoAmIResponse> {
        let state = self.read(message(call).stale).await?;
        let me = self.principal(&state)?;
        reply(v1::WhoAmIResponse {
            user: me.name.to_string(),
            cluster: state.cluster.name.clone(),
            token: me.token.map(access_tokens::to_api),
            grants: me
                .grants()
                .map(|(subject, grant)| grants::to_api(subject, grant))
                .collect(),
            groups: strings(me.subjects().filter(|it| it.starts_with(GROUP_PREFIX))),
            may_create_apps: me.allows(&Need::CreateApps),
            addresses: tokens::addresses(&state),
            ca_fingerprints: strings(fingerprints(&state).map(|(_, it)| it)),
        })
    }

    async fn list_rights(
        &self,
        call: Request<v1::ListRightsRequest>,
    ) -> Reply<v1::ListRightsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let [app, environment] = [request.app, request.environment].map(non_empty);
        let app = app.unwrap_or("*".to_owned());
        let scope =
            super::resolve::scope(&environment.map_or(app.clone(), |it| format!("{app}/{it}")))?;
        let me = self.principal(&state)?;
        let permitted = |reveal| {
            strings(
                METHODS
                    .iter()
                    .filter(|it| it.rule.permits(&me, &scope, reveal))
                    .map(|it| it.name),
            )
        };
        reply(v1::ListRightsResponse {
            methods: permitted(false),
            revealing: permitted(true),
        })
    }

    async fn list(&self, call: Request<v1::ListUsersRequest>) -> Reply<v1::ListUsersResponse> {
        let team = self.read(message(call).stale).await?.team;
        let mut last_uses = BTreeMap::<_, Option<Time>>::new();
        for token in team.tokens.values() {
            let last = last_uses.entry(&token.user).or_default();
            *last = token.last_used.max(*last);
        }
        let users = team.users.iter().map(|(name, user)| v1::User {
            name: name.to_string(),
            kind: user.kind.as_str().to_owned(),
            created: Some(instant(user.created)),
            last_used: last_uses.get(name).copied().flatten().map(instant),
            rule: match &user.kind {
                UserKind::Ci(rule) => Some(rule_to_api(rule)),
                _ => None,
            },
        });
        let blocked = team.blocked.keys().map(|name| v1::User {
            name: name.to_string(),
            kind: "blocked".to_owned(),
            ..v1::User::default()
        });
        reply(v1::ListUsersResponse {
            users: users.chain(blocked).collect(),
        })
    }

    async fn invite(&self, call: Request<v1::AddUserRequest>) -> Reply<v1::AddUserResponse> {
        let request = message(call);
        let state = self.quorum_read().await?;
        let secret = self.new_secret(&state, &request.request_id);
        let token = Token::new(
            TokenKind::Invitation,
            request.name.as_str().into(),
            secret.digest(),
            self.now(),
        );
        let response = self
            .add_user(request, UserKind::Invited, Some(token))
            .await?;
        let url = crate::urls::dashboard(&state.cluster.domain, &self.config().settings);
        let is_open = !fleet_model::rules::dashboard::networks(&state).is_empty();
        reply(v1::AddUserResponse {
            link: or_empty(is_open.then(|| format!("{url}/#invitation={}", secret.0))),
            invitation: secret.invitation(&state),
            ..response
        })
    }

    async fn add_robot(&self, call: Request<v1::AddUserRequest>) -> Reply<v1::AddUserResponse> {
        let mut request = message(call);
        let Some(rule) = request.rule.take().map(rule).transpose()? else {
            return reply(self.add_user(request, UserKind::Robot, None).await?);
        };
        let state = self.quorum_read().await?;
        if request.name.is_empty() {
            request.name = robot_name(&state, &rule);
        }
        let notice = match rule.forge {
            Forge::GitHub => "the job needs the permission id-token: write".to_owned(),
            Forge::GitLab => format!(
                "the job needs id_tokens: {{FLEET_ID_TOKEN: {{aud: \"{}\"}}}}",
                ci::audience(&state)
            ),
        };
        let mut response = self.add_user(request, UserKind::Ci(rule), None).await?;
        response
            .receipt
            .get_or_insert_default()
            .notices
            .push(notice);
        reply(response)
    }

    async fn remove(&self, call: Request<v1::UserRequest>) -> Reply<v1::ChangeResponse> {
        let request = message(call);
        let state = self.quorum_read().await?;
        let name = request.name.as_str();
        let mut response = self
            .change(&request.request_id, TeamChange::RemoveUser(name.into()))
            .await?;
        let receipt = response.get_mut().receipt.get_or_insert_default();
        receipt::warn(receipt, remaining_access::of_user(&state, name, self.now()));
        if state
            .team
            .grants_of(name)
            .iter()
            .any(|it| it.role == Role::Admin && it.scope.app.is_none())
        {
            let warning = format!(
                "{name} was an admin, and may have made tokens or keys for others; check: fleet audit --user {name}"
            );
            receipt::warn(receipt, Some(warning));
        }
        let unowned: Vec<String> = strings(
            state
                .ssh_keys
                .values()
                .filter(|it| it.user.is_none())
                .map(|it| &it.name),
        );
        if !unowned.is_empty() {
            receipt.notices.push(format!(
                "these SSH keys belong to no user, and still work: {:.300}",
                unowned.join(", ")
            ));
        }
        Ok(response)
    }

    async fn unblock(&self, call: Request<v1::UserRequest>) -> Reply<v1::ChangeResponse> {
        let request = message(call);
        self.change(
            &request.request_id,
            TeamChange::Unblock(request.name.into()),
        )
        .await
    }
}

impl Api {
    async fn add_user(
        &self,
        request: v1::AddUserRequest,
        kind: UserKind,
        token: Option<Token>,
    ) -> Result<v1::AddUserResponse, Status> {
        let name = Subject::from(request.name.as_str());
        let grant = match (request.role.as_str(), request.scope.as_str()) {
            ("", "") => None,
            (role, scope) => Some(Grant {
                role: Role::parse(role).map_err(rejected)?,
                scope: grants::explicit_scope(scope)?,
            }),
        };
        let team = self.local_state().team;
        let existed = team.users.contains_key(&name);
        let is_replaced = |old: &&Grant| {
            grant
                .as_ref()
                .is_some_and(|new| new.scope == old.scope && new.role != old.role)
        };
        if let Some(old) = team.grants_of(&name).iter().find(is_replaced) {
            let hint = format!(
                "give that role or none; to change it: fleet access grant {name} {} {}",
                request.role,
                old.scope.quoted()
            );
            return Err(crate::errors::failed_precondition(
                "ALREADY_EXISTS",
                format!("{name} is already {old}"),
                &hint,
            ));
        }
        let change = TeamChange::AddUser {
            name: name.clone(),
            kind,
            grant: grant.clone(),
            token: token.map(Box::new),
        };
        let outcome = self.commit_request(&request.request_id, change).await?;
        let (state, mut receipt) = (self.read_after_commit().await, receipt::new(&outcome));
        let all = state.team.grants_of(&name);
        receipt::warn(
            &mut receipt,
            grant.and_then(|it| permission::protection_warning(&state, &it, all)),
        );
        if all.is_empty() {
            receipt.notices.push(format!(
                "{name} has no role yet: fleet access grant {name} ROLE SCOPE"
            ));
        } else if existed && !outcome.repeated {
            receipt.notices.push(format!(
                "{name} already existed, and is {:.300}",
                strings::<Vec<_>>(all).join(", ")
            ));
        }
        Ok(v1::AddUserResponse {
            receipt: Some(receipt),
            name: request.name,
            ..Default::default()
        })
    }
}

fn rule(given: v1::CiRule) -> Result<Rule, Status> {
    let (forge, default_issuer) = match given.forge.as_str() {
        "github" => (Forge::GitHub, "https://token.actions.githubusercontent.com"),
        "gitlab" => (Forge::GitLab, "https://gitlab.com"),
        _ => {
            return Err(invalid_field(
                "rule",
                "unknown CI system",
                "use github or gitlab",
            ));
        }
    };
    if prost::Message::encoded_len(&given) > MAX_RULE_BYTES {
        return Err(invalid(
            format!("a rule has at most {MAX_RULE_BYTES} bytes"),
            "",
        ));
    }
    if given.repository_id == 0 {
        let hint = match forge {
            Forge::GitHub => {
                "add --repository-id with the output of: gh api repos/OWNER/NAME --jq .id"
            }
            Forge::GitLab => "add --repository-id with the project ID from Settings > General",
        };
        return Err(invalid(
            "a rule needs the id of the repository, because its name can pass to another owner",
            hint,
        ));
    }
    let is_ref =
        given.git_ref.starts_with("refs/") && !given.git_ref.trim_end_matches('*').contains('*');
    if !is_ref && (!given.git_ref.is_empty() || given.job_environment.is_empty()) {
        let hint = "for example --ref refs/heads/main, --ref 'refs/tags/*' or --job-environment production";
        return Err(invalid(
            "a rule needs a full ref or the environment of the job",
            hint,
        ));
    }
    let issuer = non_empty(given.issuer).map_or(default_issuer.to_owned(), |it| {
        it.trim_end_matches('/').to_owned()
    });
    secure_url(&issuer)
        .map_err(|error| invalid(error, "--issuer is the claim iss of the ID tokens"))?;
    Ok(Rule {
        forge,
        issuer,
        repository: given.repository,
        repository_id: given.repository_id,
        git_ref: non_empty(given.git_ref),
        environment: non_empty(given.job_environment),
        pull_requests: given.pull_requests,
    })
}

/// Returns the robot that has this rule, or else a name such as `ci-shop-main`.
fn robot_name(state: &State, rule: &Rule) -> String {
    if let Some((name, _)) = state.team.ci_rules().find(|(_, known)| *known == rule) {
        return name.to_string();
    }
    let last_part = |path: &str| {
        let last = path
            .trim_end_matches(['*', '/'])
            .rsplit('/')
            .next()
            .unwrap_or_default();
        String::from_iter(
            last.to_lowercase()
                .chars()
                .filter(|c| is_name_char(*c))
                .take(25),
        )
    };
    let selector = or_empty(rule.environment.as_ref().or(rule.git_ref.as_ref()));
    let base = format!(
        "ci-{}-{}",
        last_part(&rule.repository),
        last_part(&selector)
    );
    let mut names = std::iter::once(base.clone())
        .chain((2..=u32::MAX).map(|number| format!("{base}-{number}")));
    names
        .find(|name| !state.team.users.contains_key(name.as_str()))
        .unwrap_or_default()
}

fn rule_to_api(rule: &Rule) -> v1::CiRule {
    let forge = if rule.forge == Forge::GitHub {
        "github"
    } else {
        "gitlab"
    };
    v1::CiRule {
        forge: forge.to_owned(),
        issuer: rule.issuer.clone(),
        repository: rule.repository.clone(),
        repository_id: rule.repository_id,
        git_ref: or_empty(rule.git_ref.as_ref()),
        job_environment: or_empty(rule.environment.as_ref()),
        pull_requests: rule.pull_requests,
    }
}
