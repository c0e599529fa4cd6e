//! `fleet cluster protect`.

use fleet_model::{
    State,
    cluster::node::{Role, Vote},
    command::ProtectionChange,
    data::moves::Space,
    status::{losses, protection},
};
use fleet_proto::v1;
use tonic::Status;

use super::super::{Api, request_id};
use crate::{context::Context, errors::failed_precondition, monitor::problems::with_disks};

pub(super) async fn get(api: &Api) -> Result<v1::Protection, Status> {
    let context = api.cluster()?.clone();
    simulate(api, &api.quorum_read().await?, move |state, space| {
        describe(&context, state, space)
    })
    .await
}

pub(super) async fn set(
    api: &Api,
    request: &v1::SetProtectionRequest,
) -> Result<v1::Protection, Status> {
    let (id, state, on) = (
        request_id(&request.request_id)?,
        api.quorum_read().await?,
        request.on,
    );
    let voters = state
        .nodes_with(Role::Control)
        .filter(|it| it.vote != Vote::Never)
        .count();
    // Mirrored data stops without a quorum, so two nodes would be worse off than before.
    if on && voters < 3 {
        let message =
            format!("high availability needs three control nodes, and the cluster has {voters}");
        let hint = "add servers with fleet node join; see docs/guides/cluster.md";
        return Err(failed_precondition("NOT_READY", message, hint));
    }
    if on || state.cluster.is_protected {
        api.set_detail(&format!("on={on}"));
        api.commit(&id, ProtectionChange::Set { on }.into()).await?;
    }
    get(api).await
}

pub(in crate::api) async fn summary(api: &Api, state: &State) -> Result<String, Status> {
    simulate(api, state, |state, space| {
        protection::summary(state, &protection::gaps(state, space))
    })
    .await
}

/// The loss of each node is simulated, which takes long in a large cluster.
async fn simulate<T: Send + 'static>(
    api: &Api,
    state: &State,
    run: impl FnOnce(&State, &Space) -> T + Send + 'static,
) -> Result<T, Status> {
    let (state, space) = (state.clone(), with_disks(api.cluster()?).space());
    let result = tokio::task::spawn_blocking(move || run(&state, &space)).await;
    result.map_err(|error| Status::internal(error.to_string()))
}

fn describe(context: &Context, state: &State, space: &Space) -> v1::Protection {
    let gaps = protection::gaps(state, space);
    let texts = |is_pending| {
        let selected = gaps.iter().filter(|it| it.is_pending == is_pending);
        selected.map(|it| it.text.clone()).collect()
    };
    let copy = |it: protection::SecondCopy| {
        let mirror = it.volumes.first().and_then(|id| state.mirror_of(*id));
        let round = mirror.and_then(|it| context.observations.last_round(it.id));
        v1::SecondCopy {
            app: it.environment.app.to_string(),
            environment: it.environment.name.to_string(),
            data: it.data,
            standby: it.is_standby,
            node: it.node.unwrap_or_default(),
            disk_bytes: it
                .volumes
                .iter()
                .map(|id| space.used.get(id).copied())
                .sum(),
            memory_bytes: it.memory_bytes,
            ready: it.gap.is_none(),
            age_ms: round.map(|(start, _)| context.now().since(start).0),
            paused_ms: round.map(|(_, pause)| pause.0),
        }
    };
    let lasting = |loss: losses::Loss| {
        let effects = loss.effects.iter().filter(|it| !it.is_temporary);
        Vec::from_iter(effects.map(|it| it.describe(&loss)))
    };
    v1::Protection {
        on: state.cluster.is_protected,
        summary: protection::summary(state, &gaps),
        losses: losses::of_nodes(state).flat_map(lasting).collect(),
        copies: protection::copies(state, space)
            .into_iter()
            .map(copy)
            .collect(),
        pending: texts(true),
        gaps: texts(false),
        notes: protection::advice(state),
    }
}
