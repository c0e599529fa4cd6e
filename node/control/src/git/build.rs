//! Turns a commit into builds, by the same steps as `fleet release create COMMIT`.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use anyhow::{Context as _, Result, anyhow, bail};
use fleet_model::{
    State,
    app::App,
    build::git::{BranchName, Commit, CommitId, Push},
    command::GitChange,
    ids::{AppName, BuildId, EnvironmentKey, EnvironmentName},
    status::{self, manifest_files, removals::Removals},
};
use fleet_package::{Options, Package, Source};
use fleet_proto::v1::{CreateBuildRequest, builds_client::BuildsClient};
use fleet_proto::v1::{ListVariablesRequest, variables_client::VariablesClient};
use futures::FutureExt as _;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;

use super::{propose, retry, unchanged::Baseline};
use crate::{
    api::Gate,
    auth::call::Call,
    context::Context,
    errors::with_hint,
    sources::{self, repo::Repo},
};

/// The maximum number of problems in the error for a commit that cannot be packed.
const MAX_PROBLEMS: usize = 10;

/// The branch that a commit goes to.
pub(super) struct Target {
    app: AppName,
    branch: BranchName,
    /// The current tip of the branch. The update is rejected if the branch has moved meanwhile.
    pub(super) expected: Option<CommitId>,
    /// Each environment gets its own build, because build arguments and secrets come from its
    /// variables.
    pub(super) environments: Vec<EnvironmentKey>,
    /// Whether any environment tracks the branch. If not, the default environment is used.
    tracked: bool,
    /// The state before the push.
    state: State,
}

/// A push that the cluster has recorded.
pub(super) struct AcceptedPush {
    pub(super) app: AppName,
    pub(super) branch: BranchName,
    /// The log index at which the branch was moved.
    pub(super) index: u64,
    pub(super) builds: BTreeMap<EnvironmentName, BuildId>,
    pub(super) warnings: Vec<String>,
    /// For each environment that gets no build, why.
    pub(super) skipped: Vec<String>,
    /// The API, with the rights of the one who pushed.
    pub(super) gate: Gate,
}

impl Target {
    pub(super) fn new(state: &State, app: &App, branch: BranchName) -> Self {
        let mut environments = state.environments_tracking(&app.name, &branch);
        let tracked = !environments.is_empty();
        if !tracked {
            environments.push(EnvironmentKey {
                app: app.name.clone(),
                name: app.default_environment.clone(),
            });
        }
        Self {
            app: app.name.clone(),
            expected: state.repository(&app.name).tip(&branch).cloned(),
            branch,
            environments,
            tracked,
            state: state.clone(),
        }
    }

    /// Returns the earlier commits with which [`Self::build`] compares the new one.
    pub(super) fn baselines(&self) -> BTreeSet<CommitId> {
        let keys = self.environments.iter();
        let all = Vec::from_iter(keys.filter_map(|it| Baseline::of(&self.state, it, &self.branch)));
        all.iter().flat_map(Baseline::commits).cloned().collect()
    }

    /// Creates the builds and moves the branch. A repeated call with the same `id` reuses the
    /// builds.
    pub(super) async fn build(
        self,
        context: &Arc<Context>,
        repo: &Repo,
        commit: Commit,
        call: &Call,
        id: &str,
    ) -> Result<AcceptedPush> {
        repo.check_size(&commit.id).await?;
        let (path, hash) = (repo.path().to_owned(), commit.id.clone());
        let source = Arc::new(spawn_blocking(move || Source::find(hash.as_str(), &path)).await??);
        let (mut packed, mut warnings) = (BTreeMap::new(), Vec::new());
        let gate = Gate {
            context: context.clone(),
            caller: Some(call.caller.clone()),
        };
        let (mut builds, mut skipped) = (BTreeMap::new(), Vec::new());
        for key in &self.environments {
            let options = options(&gate, &self.state, key, source.clone()).await?;
            let packed = match packed.entry(options.clone()) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let (source, options) = (source.clone(), options.clone());
                    entry.insert(spawn_blocking(move || pack(&source, &options)).await??)
                }
            };
            if let Some(baseline) = Baseline::of(&self.state, key, &self.branch)
                && let Some(fingerprint) = &packed.fingerprint
                && baseline.matches(repo, &options, fingerprint).await
            {
                skipped.push(format!(
                    "Nothing to build for {}: the files of {} are the same as in {:.7}",
                    key.name, baseline.directory, baseline.built
                ));
                builds.extend(baseline.pending.map(|it| (key.name.clone(), it)));
                continue;
            }
            warnings.append(&mut packed.warnings);
            let id = Sha256::digest(format!("{id} {} {key}", commit.id));
            let request = CreateBuildRequest {
                request_id: format!("{id:x}"),
                app: key.app.to_string(),
                environment: self.tracked.then(|| key.name.to_string()),
                manifest_files: options.manifests,
                ..store(context, source.clone(), packed.package.clone()).await?
            };
            let build = create(&gate, request, &mut warnings).await?;
            if self.tracked {
                warnings.extend(deploy_warnings(&context.local_state(), key, &build));
            }
            builds.insert(key.name.clone(), build);
        }
        call.set_detail(&format!("branch={} commit={}", self.branch, commit.id));
        let update = GitChange::Update {
            branch: self.branch.clone(),
            expected: self.expected,
            push: Some(Push {
                commit,
                user: call.actor.clone(),
                builds: builds.clone(),
            }),
        };
        let index = propose(call, &self.app, update).await?;
        Ok(AcceptedPush {
            app: self.app,
            branch: self.branch,
            index,
            builds,
            warnings,
            skipped,
            gate,
        })
    }
}

async fn store(
    context: &Context,
    source: Arc<Source>,
    package: Arc<Package>,
) -> Result<CreateBuildRequest> {
    let blobs = context.blobs.clone();
    spawn_blocking(move || sources::store(&blobs, &package, Some(sources::revision(&source)?)))
        .await?
}

async fn create(
    gate: &Gate,
    request: CreateBuildRequest,
    warnings: &mut Vec<String>,
) -> Result<BuildId> {
    let create = || {
        let (mut client, request) = (BuildsClient::new(gate.clone()), request.clone());
        async move { client.create(request).await }.boxed()
    };
    let created = retry(create).await?.into_inner();
    warnings.extend(created.receipt.unwrap_or_default().notices);
    let build = created.build.and_then(|build| BuildId::parse(&build.id));
    build.context("the build was destroyed")
}

/// Only then may a commit lack a manifest. Otherwise a push that deletes it by mistake would deploy
/// the app without its databases. An environment without a build follows the default one.
fn has_generated_manifest(state: &State, key: &EnvironmentKey) -> bool {
    let newest = |name: &EnvironmentName| {
        let key = EnvironmentKey {
            app: key.app.clone(),
            name: name.clone(),
        };
        let release = state.environments.get(&key)?.newest_release.as_ref()?;
        state
            .builds
            .get(state.releases.get(release)?.build.as_ref()?)
    };
    newest(&key.name)
        .or_else(|| newest(&state.apps.get(&key.app)?.default_environment))
        .is_some_and(|it| {
            it.manifest
                .text
                .starts_with(fleet_package::GENERATED_HEADER)
        })
}

/// The promotion that follows a push has no receipt that could have these.
fn deploy_warnings(state: &State, key: &EnvironmentKey, build: &BuildId) -> Vec<String> {
    let Some((environment, build)) = state.environments.get(key).zip(state.builds.get(build))
    else {
        return Vec::new();
    };
    let removals = Removals::before_build(state, key, &build.manifest, &environment.variables);
    let empty = status::variables::empty_references(build, &environment.variables);
    empty
        .into_iter()
        .chain(removals.warning())
        .map(|it| format!("{}: {it}", key.name))
        .collect()
}

/// The source of a commit, without problems.
struct Packed {
    package: Arc<Package>,
    fingerprint: Option<String>,
    warnings: Vec<String>,
}

fn pack(source: &Source, options: &Options) -> Result<Packed> {
    let using = (!options.manifests.is_empty()).then(|| {
        format!(
            "using {}; to change that: fleet deploy --manifest PATH",
            options.manifests.join(", ")
        )
    });
    let describe = |it: fleet_package::Error| with_hint(&it.message, &it.hint.unwrap_or_default());
    let packed = fleet_package::pack(source, options).map_err(|it| anyhow!(describe(it)))?;
    let Some(package) = packed.package else {
        let problems = packed.report.problems.into_iter().take(MAX_PROBLEMS);
        bail!(Vec::from_iter(problems.map(describe).chain(using)).join("\n"));
    };
    Ok(Packed {
        package: Arc::new(package),
        fingerprint: packed.fingerprint,
        warnings: [
            Vec::from_iter(using),
            packed.report.warnings,
            packed.report.notes,
        ]
        .concat(),
    })
}

/// Returns how a commit is read for an environment. A Compose file gets the variables as the pusher
/// sees them.
async fn options(
    gate: &Gate,
    state: &State,
    key: &EnvironmentKey,
    source: Arc<Source>,
) -> Result<Options> {
    let mut options = Options {
        manifests: manifest_files::of(state, key).to_vec(),
        generates: has_generated_manifest(state, key),
        ..Options::default()
    };
    let copy = options.clone();
    let local = spawn_blocking(move || fleet_package::local_variables(&source, &copy));
    if local.await?.is_none() {
        return Ok(options);
    }
    let list = || {
        let request = ListVariablesRequest {
            app: key.app.to_string(),
            environment: key.name.to_string(),
            ..Default::default()
        };
        let mut client = VariablesClient::new(gate.clone());
        async move { client.list(request).await }.boxed()
    };
    options.variables = Some(retry(list).await?.into_inner().values());
    Ok(options)
}
