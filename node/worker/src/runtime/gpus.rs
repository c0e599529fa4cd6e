//! Chooses the GPUs of a container. The supervisor records each GPU in use as an exclusive claim of
//! the container's process. A GPU therefore becomes free when the container ends, and no other
//! record is needed.

use fleet_container::gpu::{self, Gpu};
use fleet_supervisor::{Claim, Phase, ProcessInfo};

use super::Runtime;
use crate::{
    error::{RuntimeError, blocking},
    launch::Launch,
    process_ids::process_id,
};

pub(super) fn claim(gpu: &Gpu) -> Claim {
    Claim {
        name: format!("GPU {}", gpu.name),
        exclusive: true,
    }
}

impl Runtime {
    /// Returns as many free GPUs as a frontend needs. They are not reserved, so the caller must
    /// start the frontend before the next call.
    pub(super) async fn choose_gpus(&self, launch: &Launch) -> Result<Vec<Gpu>, RuntimeError> {
        if launch.image().is_none() {
            return Err(RuntimeError::Permanent(
                "only containers get GPUs; add a Dockerfile or an image to the service".into(),
            ));
        }
        let directories = self.containers.cdi_dirs.clone();
        let gpus = blocking(move || gpu::detect(&directories)).await;
        let mut gpus = gpus.map_err(|error| RuntimeError::Permanent(error.to_string()))?;
        let (total, needed) = (gpus.len(), launch.assignment.gpus as usize);
        let mut others = self.supervisor.list().await?;
        // If this call repeats an earlier start of the frontend, its own process may hold GPUs
        // already. Those count as free.
        others.retain(|process| process.id != process_id(launch.assignment.id));
        let process_using = |gpu: &Gpu| others.iter().find(|it| it.uses(&claim(gpu).name));
        let is_ending = |it: &ProcessInfo| matches!(it.phase, Phase::Stopping | Phase::Clearing);
        let soon_free = gpus
            .iter()
            .filter(|gpu| process_using(gpu).is_none_or(is_ending))
            .count();
        gpus.retain(|gpu| process_using(gpu).is_none());
        let free = gpus.len();
        let shortage = format!("it needs {needed} GPUs, but {free} of the node's {total} are free");
        if free >= needed {
            gpus.truncate(needed);
            Ok(gpus)
        } else if soon_free >= needed {
            Err(RuntimeError::Unavailable(shortage.into()))
        } else {
            Err(RuntimeError::Permanent(shortage))
        }
    }
}
