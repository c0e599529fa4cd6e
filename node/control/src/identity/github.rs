//! Reads the account of a GitHub user. Its sign-in is OAuth without OpenID Connect.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::fetch;

const PAGE_SIZE: usize = 100;
const MAX_PAGES: usize = 10;

#[derive(Deserialize)]
pub(super) struct Account {
    pub(super) id: u64,
    pub(super) login: String,
}

#[derive(Deserialize)]
struct Team {
    slug: String,
    organization: Account,
}

/// Returns the user, and its groups as `org` and `org/team` in lowercase.
pub(super) async fn account(
    server: &str,
    token: &str,
) -> Result<(Account, BTreeSet<String>), String> {
    let api = match server {
        "https://github.com" => "https://api.github.com".to_owned(),
        enterprise => format!("{enterprise}/api/v3"),
    };
    let (user, organizations, teams) = tokio::try_join!(
        fetch::json(fetch::get(&format!("{api}/user"))?.bearer_auth(token)),
        list::<Account>(format!("{api}/user/orgs"), token),
        list::<Team>(format!("{api}/user/teams"), token),
    )?;
    let teams = teams
        .into_iter()
        .map(|it| format!("{}/{}", it.organization.login, it.slug));
    let groups = organizations.into_iter().map(|it| it.login).chain(teams);
    Ok((user, groups.map(|name| name.to_lowercase()).collect()))
}

async fn list<T: serde::de::DeserializeOwned>(url: String, token: &str) -> Result<Vec<T>, String> {
    let mut all = Vec::new();
    for page in 1..=MAX_PAGES {
        let request = fetch::get(&format!("{url}?per_page={PAGE_SIZE}&page={page}"))?;
        all.extend(fetch::json::<Vec<T>>(request.bearer_auth(token)).await?);
        if all.len() < page * PAGE_SIZE {
            break;
        }
    }
    Ok(all)
}
