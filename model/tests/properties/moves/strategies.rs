//! Generates random moves. A move is one step of a property test, such as a command, a report of a
//! worker, a run of the planner or a change of the clock. An `Index` selects its subject among
//! those that exist.

use super::*;
use crate::properties::{access, certificates, recovery};

pub fn any_move() -> impl Strategy<Value = Move> {
    let phases = vec![
        Phase::Assigned,
        Phase::Fetching,
        Phase::Starting,
        Phase::Healthy,
        Phase::Healthy,
        Phase::Healthy,
        Phase::Unhealthy,
        Phase::Stopping,
        Phase::Stopped,
        Phase::Failed,
        Phase::Lost,
    ];
    let requested = prop_oneof![
        Just(LoadedCommand::Activate),
        Just(LoadedCommand::ActivateNow),
        Just(LoadedCommand::Unload),
        Just(LoadedCommand::Load),
        (0..5_u32).prop_map(LoadedCommand::Count),
    ];
    let planned = select(vec![
        PlannerCommand::Switch,
        PlannerCommand::Confirmed,
        PlannerCommand::Drained,
        PlannerCommand::Fail,
        PlannerCommand::Running,
        PlannerCommand::LoadFailed,
        PlannerCommand::Gone,
    ]);
    prop_oneof![
        6 => command().prop_map(Move::Command),
        1 => (0..3_u8, command()).prop_map(|(id, command)| Move::CommandWithId(id, command)),
        6 => (any::<Index>(), requested).prop_map(|(which, requested)| Move::OnLoaded(which, requested)),
        12 => (any::<Index>(), select(phases), 0..4_u8)
            .prop_map(|(which, phase, port)| Move::Report(which, phase, port)),
        // A report that a build step has ended: from its current attempt (0) or the previous (1).
        3 => (any::<Index>(), 0..2_u32, any::<bool>())
            .prop_map(|(which, ago, succeeded)| Move::EndStep(which, ago, succeeded)),
        2 => (any::<Index>(), planned).prop_map(|(which, planned)| Move::Decide(which, planned)),
        6 => Just(Move::Plan),
        3 => (any::<Index>(), any::<Index>()).prop_map(|(a, b)| Move::PlanLate(a, b)),
        4 => Just(Move::Settle),
        1 => (1..6_u64, lease(), lease()).prop_map(|(node, from, to)| Move::Mark(NodeId(node), from, to)),
        2 => (0..4_u64).prop_map(Move::Silence),
        2 => (0..4_u64).prop_map(Move::Reconnect),
        5 => (0..4_u64).prop_map(Move::Confirm),
        5 => select(vec![1, 100, 1_000, 5_000, 20_000, 700_000]).prop_map(Move::Wait),
        1 => Just(Move::NewLeader),
        1 => select(vec![1, 5_000]).prop_map(Move::ClockBack),
    ]
}

/// Generates the liveness status of a node.
fn lease() -> impl Strategy<Value = Lease> {
    select(vec![Lease::New, Lease::Ready, Lease::Suspect, Lease::Lost])
}

fn key() -> impl Strategy<Value = EnvironmentKey> {
    select(vec![environment("shop/prod"), environment("shop/staging")])
}

fn command() -> impl Strategy<Value = Command> {
    let node = || (1..6_u64).prop_map(NodeId);
    let on = any::<bool>;
    let reference = || select(vec!["037205f", "8ef9d2f", "0372", "active", "previous"]);
    prop_oneof![
        recovery::command(),
        certificates::command().boxed(),
        access::command().boxed(),
        Just(Command::InitCluster {
            id: "c2".to_owned(),
            name: "other".to_owned(),
            domain: "example.org".to_owned()
        }),
        (1..6_u64, any::<bool>()).prop_map(|(number, control)| {
            let mut requested = registration(number, None);
            if !control {
                requested.roles.remove(&Role::Control);
            }
            Command::RegisterNode(requested)
        }),
        node().prop_map(removal),
        (node(), on()).prop_map(|(node, on)| drain(node, on)),
        (node(), node_change()).prop_map(|(node, requested)| change(node, requested)),
        (1..3_u64, node()).prop_map(|(number, node)| Command::RecordCopy {
            digest: digest(number),
            node
        }),
        on().prop_map(|new| build(if new { "aaaa111" } else { "037205f" }, 3, new)),
        reference().prop_map(|reference| Command::DestroyBuild {
            app: app("shop"),
            reference: reference.to_owned()
        }),
        Just(Command::CreateApp {
            name: "blog".to_owned()
        }),
        on().prop_map(|new| build_with_step(if new { "eeee555" } else { "ffff666" }, 6)),
        select(vec!["shop", "blog"]).prop_map(|name| Command::DeleteApp { app: app(name) }),
        select(vec!["staging", "prod", "set"]).prop_map(|name| Command::CreateEnvironment {
            app: app("shop"),
            name: name.to_owned(),
            options: EnvironmentOptions::default(),
        }),
        key().prop_map(|environment| Command::DestroyEnvironment { environment }),
        key().prop_map(|environment| Command::SetDefaultEnvironment { environment }),
        (key(), 0..4_u32, 0..6_u32).prop_map(|(environment, min, max)| Command::SetLimits {
            environment,
            limits: Limits { min, max }
        }),
        (key(), on())
            .prop_map(|(environment, on)| Command::Set(Setting::Protected(environment, on))),
        (key(), on())
            .prop_map(|(environment, on)| Command::Set(Setting::Recycling(environment, on))),
        (key(), on())
            .prop_map(|(environment, on)| Command::Set(Setting::Maintenance(environment, on))),
        (key(), select(vec!["A", "B", "LD_X"]), 0..3_u8).prop_map(|(environment, name, value)| {
            Command::SetVariables {
                environment,
                change: VariableChange {
                    set: [(name.into(), value.to_string().into())].into(),
                    ..VariableChange::default()
                },
            }
        }),
        // `Load` is listed twice, which doubles its probability.
        (key(), reference()).prop_map(|(environment, reference)| Command::Load {
            environment,
            reference: reference.to_owned()
        }),
        (key(), reference()).prop_map(|(environment, reference)| Command::Load {
            environment,
            reference: reference.to_owned()
        }),
        (key(), reference(), on()).prop_map(|(environment, reference, now)| Command::Activate {
            environment,
            reference: reference.to_owned(),
            now
        }),
        key().prop_map(|environment| Command::Deactivate { environment }),
        (key(), reference()).prop_map(|(environment, reference)| Command::Unload {
            environment,
            reference: reference.to_owned()
        }),
    ]
}

fn node_change() -> impl Strategy<Value = NodeChange> {
    let label = |zone: u8| [("zone".to_owned(), format!("z{zone}"))].into();
    prop_oneof![
        (0..60_u64).prop_map(|seconds| NodeChange::Drain {
            deadline: Some(Millis::seconds(seconds)),
        }),
        select(vec![Vote::Automatic, Vote::Always, Vote::Never]).prop_map(NodeChange::Vote),
        (0..3_u8, any::<bool>()).prop_map(move |(zone, unset)| NodeChange::SetLabels {
            set: label(zone),
            unset: unset.then(|| "zone".to_owned()).into_iter().collect(),
        }),
        Just(NodeChange::Leave),
        any::<bool>().prop_map(|force| NodeChange::Remove { force }),
        any::<bool>().prop_map(NodeChange::Unreachable),
        Just(NodeChange::Duplicate {
            boot: "b".to_owned(),
        }),
    ]
}
