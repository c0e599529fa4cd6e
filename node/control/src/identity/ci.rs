//! Finds the robots that a CI job may act as.

use fleet_model::{
    State,
    team::{Subject, ci::Claims},
};
use serde_json::Value;

use super::id_token;

/// The claims that the audit record of a job's sign-in has.
const RECORDED: [&str; 7] = [
    "repository",
    "project_path",
    "ref",
    "actor",
    "user_login",
    "run_id",
    "job_id",
];

pub(crate) struct Job {
    /// Never empty.
    pub(crate) robots: Vec<Subject>,
    pub(crate) description: String,
}

/// It is that of the cluster, so that no other service can pass on a token that it has received.
pub(crate) fn audience(state: &State) -> String {
    format!("fleet:{}", state.cluster.id)
}

pub(crate) async fn verify(state: &State, token: &str) -> Result<Job, String> {
    let issuer = id_token::claimed_issuer(token).ok_or("this is not an ID token")?;
    if !state.team.ci_rules().any(|(_, rule)| rule.issuer == issuer) {
        return Err(format!("no rule has the issuer {issuer:.200}"));
    }
    let verified = id_token::verify(token, &issuer, &audience(state)).await?;
    let as_text = |(name, value): (&String, &Value)| match value {
        Value::String(text) => Some((name.clone(), text.clone())),
        Value::Number(number) => Some((name.clone(), number.to_string())),
        _ => None,
    };
    let claims: Claims = verified
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(as_text)
        .collect();
    let describe = |names: &[&str]| {
        let pairs = names
            .iter()
            .filter_map(|name| Some(format!("{name}={}", claims.get(*name)?)));
        Vec::from_iter(pairs).join(" ")
    };
    let (mut robots, mut mismatches) = (Vec::new(), Vec::new());
    for (robot, rule) in state
        .team
        .ci_rules()
        .filter(|(_, rule)| rule.is_for_repository(&claims))
    {
        match rule.mismatch(&claims) {
            None => robots.push(robot.clone()),
            Some(mismatch) => mismatches.push(format!("rule {robot}: {mismatch}")),
        }
    }
    match (robots.is_empty(), mismatches.is_empty()) {
        (false, _) => Ok(Job {
            robots,
            description: describe(&RECORDED),
        }),
        (true, true) => Err(format!(
            "no rule has {}",
            describe(&["repository_id", "project_id"])
        )),
        (true, false) => Err(mismatches.join("; ")),
    }
}
