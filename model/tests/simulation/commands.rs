//! Assigns each command and subcommand to the actor that sends it in the simulation.
//!
//! The table expands to matches without a wildcard, so a new command does not compile until it is
//! listed. The campaign then fails until its actor has sent it and `apply` has accepted it.

use std::collections::BTreeSet;

use fleet_model::command::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    User,
    Node,
    /// The planner, and the tasks of the leader.
    Leader,
    /// Only the logs of earlier releases contain the command, so the simulation does not send it.
    Replay,
}

/// A command without subcommands, or a subcommand, with its actor.
pub type Kind = (Actor, &'static str);

pub trait Catalogue {
    fn kind(&self) -> Kind;
    fn all() -> BTreeSet<Kind>;
}

/// `Variant.field: Type` after `nested` names the field that has the subcommand.
macro_rules! catalogue {
    ($($family:ident {
        $($actor:ident: $($variant:ident)*;)*
        $([nested $($outer:ident.$field:tt: $inner:ident),*])?
    })*) => {$(
        impl Catalogue for $family {
            fn kind(&self) -> Kind {
                match self {
                    $($(Self::$variant { .. } => (Actor::$actor, name!($family, $variant)),)*)*
                    $($(Self::$outer { $field: inner, .. } => inner.kind(),)*)?
                }
            }

            fn all() -> BTreeSet<Kind> {
                let own = [$($((Actor::$actor, name!($family, $variant)),)*)*];
                own.into_iter()$($(.chain($inner::all()))*)?.collect()
            }
        }
    )*};
}

macro_rules! name {
    ($family:ident, $variant:ident) => {
        concat!(stringify!($family), "::", stringify!($variant))
    };
}

/// Returns the kinds of a command and, for a batch of shutdown steps, of its items.
pub fn kinds(command: &Command) -> Vec<Kind> {
    let mut kinds = vec![command.kind()];
    if let Command::Step(steps) = command {
        kinds.extend(steps.iter().map(|step| step.action.kind()));
    }
    kinds
}

pub fn never_accepted(accepted: &BTreeSet<Kind>) -> Vec<Kind> {
    let all = Command::all().into_iter().chain(Action::all());
    all.filter(|kind| kind.0 != Actor::Replay && !accepted.contains(kind))
        .collect()
}

catalogue! {
    Command {
        User: InitCluster RestoreCluster RecoverCluster ResumeCluster
            SetBackupSchedule RegisterNode SetRegistry RemoveRegistry Logs Audit CreateOwnApp
            CreateApp DeleteApp SetLocked SetDefaultEnvironment MoveBalancerPort CreateBuild
            DestroyBuild CreateEnvironment CloneEnvironment DestroyEnvironment SetLimits SetDesired
            SetVariables SetMasked SetConfig Rename RenameApp Scale RecordSession Restart Load
            Activate Deactivate Unload Promote Rollback CreateFrom CancelRollout PromoteWith
            SetRebalanceRate Import;
        Node: RecordFacts RecordCopy ReportBuild Found Observe;
        Leader: AdvancePendingData RecordBackup MarkNode PackAudit AssignBuild FailBuild
            AdvanceClone Sleep Wake Place Step RemoveEnvironment Move SetClock Recount Rescale
            RecordMemory;
        Replay: RaiseFormatLevel MakePrivate;
        [nested
            Offsite.0: OffsiteCommand, ChangeNode.change: NodeChange, Trust.0: TrustChange,
            Certificate.0: CertificateChange, Access.0: AccessChange, Key.0: KeyChange,
            Team.0: TeamChange, Token.0: TokenChange, Channel.0: ChannelChange, Rotate.0: Rotation,
            Problem.0: ProblemChange, Protection.0: ProtectionChange,
            SqlScript.1: SqlScriptChange, Git.1: GitChange, Set.0: Setting, Volume.0: VolumeCommand,
            SetAutoscaling.change: AutoscalingChange, Kept.0: KeptCommand, MoveData.0: MoveCommand,
            Domain.0: DomainChange, Timer.0: TimerCommand, Snapshot.0: SnapshotCommand,
            StartEmpty.1: StartEmpty, Canary.1: CanaryStep, Preview.1: PreviewCommand,
            Job.0: JobCommand, Resource.1: ResourceCommand, SettleLoaded.verdict: LoadResult,
            AdvanceRollout.step: Advance]
    }
    AccessChange { User: Create Destroy Allow Revoke Choose Limit; }
    AcmeChange { User: Manage; Leader: Register Begin Place MarkReady Issue Fail SetRenewalWindow; }
    Action { Leader: Withdraw Stop Forget; }
    Advance {
        Leader: Switch Confirmed Drained Fail RollingStep Replaced GuardPeriodEnded Revert Reverted;
        [nested Canary.0: CanaryStep]
    }
    ArchiveStep { Leader: Begin Advance AddBase WalFailed BaseFailed; }
    AutoscalingChange { User: Thresholds Rates GracePeriod Policy Targets Cooldown; }
    CanaryStep { User: Pause Resume Complete; Leader: Shift Pass; }
    CertificateChange {
        User: Add Remove Choose Redirect;
        Leader: SelfSigned Ticket Warn UpdateAutomatic;
        [nested Acme.0: AcmeChange]
    }
    ChannelChange { User: Add Remove SetMailServer Send; Leader: RecordDelivery; }
    DomainChange { User: Add Remove SetClusterDomain ForgetClusterDomain; }
    DrillCommand { User: Begin Schedule; Leader: Advance; }
    GitChange {
        User: Track Untrack SetRemote UnsetRemote RotateKey RotateSecret Update RequestFetch;
        Leader: PinHostKey Fetched UpdateBranch Start;
    }
    JobCommand { User: Run Stop; Leader: Place Expire; }
    KeptCommand { User: Restore Purge; Node: Release RecordLayers; Leader: Expire FreeSpace; }
    KeyChange { User: Add Remove; }
    LoadResult { Leader: Running Failed Gone; }
    MirrorStep { Leader: Copied Lagging Close Closed Discard Unconfirmed Broken Retire HandOver; }
    MoveCommand { User: Begin Evacuate Cancel; [nested Step.step: MoveStep] }
    MoveStep { Leader: Copy Copied Stop Stopped Switch Started Interrupted Failed; }
    NodeChange {
        User: Drain Undrain Vote SetLabels Leave Remove;
        Leader: Duplicate Unreachable Address Shutdown;
    }
    OffsiteCommand {
        User: SetBucket TurnOff Request;
        Leader: BeginSnapshot Uploaded Failed;
        [nested Drill.0: DrillCommand]
    }
    ProblemChange { User: Mute SetHeartbeat; Leader: Record RecordHeartbeat; }
    ProtectionChange {
        User: Set SetDns;
        Leader: BeginMirror RecordDns;
        [nested Mirror.step: MirrorStep]
    }
    PreviewCommand {
        User: Enable Disable Create Rehearse Destroy Reset RequestSync;
        Leader: Sync Reported ForgeFailed Start Expire;
    }
    ReplicationStep {
        Leader: PlaceStandby ReplaceStandby Join Confirm Release Switch CancelSwitch Promote Open
            Update Choose Obstruct;
    }
    ResourceCommand {
        User: Restart Destroy SwitchOver Rotate;
        Leader: SetPassword Place Evict Sleep Inspected;
        [nested Replicate.step: ReplicationStep, Archive.step: ArchiveStep]
    }
    Rotation { User: OperatorToken ClusterKey; Leader: Reseal; }
    Setting { User: Protected Recycling Maintenance Guard Drain Nfs SleepAfter SignIn Cache Purge; }
    SnapshotCommand {
        User: Create Destroy SetSchedule Restore CancelRestore DestroyEnvironment DeleteApp Upgrade
            Convert;
        Leader: BeginDue Publish Expire;
        [nested Transfer.step: TransferStep]
    }
    SqlScriptChange { User: Save Remove; }
    StartEmpty { User: Load Promote Rollback; }
    TeamChange { User: AddUser RemoveUser Unblock SetRole SetAppCreator SetProvider SetDashboard; }
    TimerCommand { User: Run; Leader: Fire; }
    TokenChange { User: Issue Redeem Revoke; Leader: RecordUse ReportExpiring; }
    TransferStep { Leader: Begin Stored Loaded Replayed Interrupted Failed Queued Dequeued; }
    TrustChange {
        User: Init CreateToken RevokeToken Rotate;
        Node: Join Issue Confirm;
        Leader: Advance;
    }
    VolumeCommand { User: Destroy Resize; Node: Deleted; Leader: ObserveSize; }
}
