//! Builds or pulls one image in a process of its own, and collects the result.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::Path,
};

use fleet_builder::{Built, Job, Source as JobSource};

use super::{LIMITS, Trouble, failed, log_failed, run};
use crate::{
    artefacts::Source,
    builds::{BUILDER_CACHE, Failure, Made, Packed, Shared, directory, log::Copy, order::Plan},
    runtime::{
        Limits,
        workshop::{BuildKey, TREE, Workshop},
    },
    usage,
};
use fleet_blobs::{Object, image};

pub(super) async fn make<W: Workshop, S: Source>(
    shared: &Shared<W, S>,
    plan: &Plan,
    key: &BuildKey,
    number: usize,
    made: &mut Made,
    mut copy: Copy,
) -> Result<Copy, Trouble> {
    let order = &plan.images[number];
    let build = directory(&shared.root, key);
    let own = build.join(format!("image-{number}"));
    let mut job = Job {
        source: order.source.clone(),
        registries: plan.registries.clone(),
        known_layers: plan.known_layers.clone(),
        cache: shared.root.with_file_name(BUILDER_CACHE),
        output: own.join("output"),
    };
    job.known_layers.extend(
        made.layers
            .iter()
            .map(|layer| layer.object.digest.to_string()),
    );
    let action = match &mut job.source {
        JobSource::Registry { reference } => format!("pulling {reference}"),
        JobSource::Dockerfile(dockerfile) => {
            let action = format!("building {}", dockerfile.file.display());
            dockerfile.context = build.join(TREE).join(&dockerfile.context);
            dockerfile.file = build.join(TREE).join(&dockerfile.file);
            action
        }
    };
    copy.heading(&format!("{}: {action}", order.services))
        .map_err(log_failed)?;
    let name = format!("making the image of {}", order.services);
    let io_failed = |error: io::Error| failed(format!("{name} failed: {}: {error}", own.display()));
    let file = own.join("job.json");
    write_job(&job, &file).map_err(io_failed)?;
    let process = shared.workshop.make_image(key, number, &file, limits());
    let (copy, exit) = run(shared, key, number, &name, process, copy).await?;
    fs::remove_file(&file).map_err(io_failed)?;
    let reason = match fleet_builder::result(&job.output).map_err(io_failed)? {
        Some(Ok(built)) => return add(made, built).map(|()| copy).map_err(io_failed),
        Some(Err(reason)) if !exit.out_of_memory => format!("{}: {reason}", order.services),
        Some(Err(_)) | None => format!("{name} {}", exit.sentence()),
    };
    // The error of a pull is complete; that of a RUN instruction is in its output.
    let last_lines = match job.source {
        JobSource::Registry { .. } => Vec::new(),
        JobSource::Dockerfile(_) => exit.last_lines,
    };
    Err(Trouble::Failed(Failure { reason, last_lines }))
}

/// Compilers and bundlers in Dockerfiles often need more than a build step gets.
fn limits() -> Limits {
    Limits {
        memory_bytes: LIMITS.memory_bytes.max(Some(usage::memory_bytes() / 2)),
        ..Limits::default()
    }
}

/// The job has secrets, so its directory is private. The file is replaced atomically, because a
/// process that an earlier agent started may be reading it.
fn write_job(job: &Job, file: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&job.output)?;
    let new = file.with_extension("new");
    fs::write(&new, serde_json::to_vec(job)?)?;
    fs::rename(new, file)
}

fn add(made: &mut Made, built: Built) -> io::Result<()> {
    let image = image::from_config(&built.config, built.pinned);
    made.images.push(image.map_err(io::Error::other)?);
    for (digest, file) in built.new_layers {
        let size = file.metadata()?.len();
        let object = Object { digest, size };
        made.layers.push(Packed { object, file });
    }
    Ok(())
}
