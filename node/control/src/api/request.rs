//! The fields that all changes of an environment have in their request.

use fleet_proto::v1;

/// A request message with the fields `request_id`, `app` and `environment`.
pub(super) trait EnvironmentRequest: prost::Message {
    /// Returns the request id, the app and the environment.
    fn common_fields(&self) -> (&str, &str, &str);
}

macro_rules! impl_environment_request {
    ($($message:ident,)*) => {$(
        impl EnvironmentRequest for v1::$message {
            fn common_fields(&self) -> (&str, &str, &str) {
                (&self.request_id, &self.app, &self.environment)
            }
        }
    )*};
}

impl_environment_request! {
    ActivateRequest, AddDomainRequest, CancelMoveRequest, CancelRestoreRequest,
    CancelRolloutRequest, CreateFromRequest, CreateSnapshotRequest, DestroyResourceRequest,
    DestroyVolumeRequest, EnvironmentRequest, FlushCacheRequest, LoadRequest, MaskVariablesRequest,
    MoveBalancerRequest, MoveVolumeRequest, PromoteRequest, RehearseRequest, RemoveDomainRequest,
    RenameResourceRequest, RenameVolumeRequest, ResizeVolumeRequest, RestartRequest,
    RestartResourceRequest, RestoreSnapshotRequest, RollbackRequest, RotateResourceRequest,
    RunProcessRequest, RunTimerRequest, ScaleRequest, SetAutoscalingDesiredRequest,
    SetAutoscalingLimitsRequest, SetAutoscalingRequest, SetCanaryRequest, SetCertificateRequest,
    SetConfigFileRequest, SetDrainRequest, SetGuardRequest, SetRequestLimitsRequest,
    SetSleepAfterRequest, SetSnapshotScheduleRequest, SetVariablesRequest, SetWhitelistRequest,
    SwitchOverRequest, SwitchRequest, UnloadRequest, UnsetVariablesRequest,
}
