//! The gRPC statuses of failed calls about volumes.

use std::io;

use fleet_images::volume::copy::CopyError;
use tonic::{Code, Status};

use crate::error::{VolumeError, error_chain};

pub(super) fn status(error: VolumeError) -> Status {
    let code = match &error {
        VolumeError::NotFound(_) | VolumeError::Deleted(_) => Code::NotFound,
        VolumeError::Missing { .. } => Code::DataLoss,
        VolumeError::Exists(_) => Code::AlreadyExists,
        VolumeError::Copy(CopyError::Published) => Code::AlreadyExists,
        VolumeError::Copy(CopyError::TooBusy(_)) => Code::OutOfRange,
        VolumeError::Copy(
            CopyError::Interrupted | CopyError::Mismatch(_) | CopyError::SourceChanged,
        ) => Code::Aborted,
        VolumeError::Archive(error) | VolumeError::Copy(CopyError::Files(error))
            if error.is_invalid() =>
        {
            Code::InvalidArgument
        }
        VolumeError::Archive(error) | VolumeError::Copy(CopyError::Files(error))
            if error.is_disk_full() =>
        {
            Code::ResourceExhausted
        }
        VolumeError::Files { error, .. } if error.kind() == io::ErrorKind::StorageFull => {
            Code::ResourceExhausted
        }
        VolumeError::Archive(_)
        | VolumeError::Copy(CopyError::Files(_))
        | VolumeError::Files { .. } => Code::Internal,
        VolumeError::InUse { .. } | VolumeError::Unfinished(_) | VolumeError::Supervisor(_) => {
            Code::Aborted
        }
    };
    Status::new(code, error_chain(&error))
}
