//! Commands: the only way to change the state. `command/` has one file per command family.
//!
//! [`State::apply`] applies every command or rejects it with a code and a message, and it never
//! panics. The API may reject a request earlier, but only the checks here are authoritative.

mod access;
mod advance;
mod app;
mod app_rename;
mod apply;
mod audit;
mod backup;
mod balancer;
mod base;
mod build;
mod build_step;
mod catalogue;
mod certificate;
mod channel;
mod checks;
mod clock;
mod cloning;
mod cluster;
mod config;
mod data_use;
mod domain;
mod domains;
mod entry;
mod environment;
pub mod format;
mod found;
mod frontend;
mod git;
mod history;
mod job;
mod kept;
mod load;
mod logs;
mod mounts;
mod moves;
mod node;
mod observe;
mod offsite;
mod pause;
mod pending_data;
mod prepare;
mod promotion;
mod recovery;
mod registry;
mod release;
mod release_command;
mod rename;
mod resource;
mod restore;
mod rollout;
mod rotation;
mod scale;
mod scaling;
mod session;
mod settings;
mod snapshot;
mod sql_script;
mod ssh;
mod start_empty;
mod stateful;
mod status;
mod team;
mod timer;
mod token;
mod trust;
mod variables;
mod volume;

pub use access::{Change as AccessChange, LimitChange};
pub use backup::BackupResult;
pub use balancer::MoveBalancerPort;
pub(crate) use balancer::assigned_ports;
pub use build::NewBuild;
pub use build_step::{BuildReport, BuildStepResult};
pub use catalogue::Command;
pub use certificate::acme::{
    Change as AcmeChange, FailedOrder as AcmeFailed, NewManaged, PlacedOrder,
};
pub use certificate::{Change as CertificateChange, NewCertificate};
pub use channel::ChannelChange;
pub use domains::{DomainChange, NewDomain};
pub use entry::{Entry, Provenance};
pub use environment::EnvironmentOptions;
pub use frontend::{Action, Placement, Report, Step};
pub use git::GitChange;
pub use job::JobCommand;
pub use kept::KeptCommand;
pub use load::LoadResult;
pub use logs::LogChange;
pub use moves::{MoveCommand, MoveStep};
pub use node::{NodeChange, Registration};
pub use offsite::OffsiteCommand;
pub use recovery::{ClusterRecovery, ClusterRestore, RECOVERY_ID_GAP};
pub use registry::RegistryChange;
pub use release::KEPT_RELEASES;
pub use rename::Rename;
pub use resource::{ArchiveStep, ReplicationStep, ResourceCommand};
pub use rollout::Advance;
pub use rotation::{NewOperatorToken, Rotation};
pub use scale::Scale;
pub use scaling::{AutoscalingChange, Rescale, TargetsChange};
pub use session::NewSession;
pub use settings::Setting;
pub use snapshot::{ScheduleChange, SnapshotCommand, TransferStep};
pub use sql_script::SqlScriptChange;
pub use ssh::KeyChange;
pub use start_empty::StartEmpty;
pub use team::TeamChange;
pub use timer::TimerCommand;
pub use token::TokenChange;
pub use trust::{Change as TrustChange, NewAuthority, NewToken, PresentedToken};
pub use variables::{MAX_VALUE_BYTES, MAX_VARIABLES, VariableChange};
pub use volume::{VolumeCommand, refuse_if_node_has_volumes};

pub use crate::builtin::{SYSTEM_VARIABLES, system_actor};
pub use crate::{
    outcome::{Detail, Outcome},
    rejection::{Class, Code, Rejection},
};
