//! Observes the writable layers of containers, keeps those with data, and passes their files to new
//! volumes (docs/reference/data.md).
//!
//! A layer has a label beside it. When its container has ended, both move to `written/<id>` among
//! the volumes. The leader then records it as kept data, and orders the worker to take it over.

mod logs;
mod report;
mod scan;

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::UNIX_EPOCH,
};

use fleet_images::volume;
use fleet_local::config::{Paths, write_atomic};
use fleet_model::{
    Time,
    ids::{AppName, EnvironmentKey, EnvironmentName, FrontendId, ServiceName},
    process::assignment::{Assignment, MountSource},
    written::{ENDED_LAYERS, FirstFiles, Layer, kept_file},
};
use fleet_supervisor::disk::create_private_dir;
use fleet_wire::Wire;
use tokio::sync::Notify;

pub(crate) use self::report::report;
use self::scan::{JOURNALS, Scan};
use crate::{artefacts, process_ids::process_id, volume_store::Store};

const LABEL: &str = "layer";
/// This file exists until the container is ready. The next one has the time of that.
const STARTING: &str = "starting";
const READY: &str = "ready";

#[derive(Wire)]
struct Label {
    #[wire(1)]
    layer: Layer,
    /// The names of the image's layers in their cache.
    #[wire(2)]
    image: Vec<String>,
}

/// All methods block.
pub(crate) struct WritableLayers {
    /// The directory `worker`.
    root: PathBuf,
    volumes: Arc<Store>,
    /// Held while a layer is moved or copied.
    moving: Mutex<()>,
    kept: Notify,
}

impl WritableLayers {
    pub(crate) fn new(root: PathBuf, volumes: Arc<Store>) -> Self {
        Self {
            root,
            volumes,
            moving: Mutex::default(),
            kept: Notify::new(),
        }
    }

    /// Begins to observe a container that is about to start.
    pub(crate) fn starting(&self, assignment: &Assignment) -> io::Result<()> {
        if self.label(assignment)? {
            File::create(self.container(assignment.id).join(STARTING))?;
        }
        Ok(())
    }

    /// Notes a passed check. This also labels a container that an earlier version has started.
    pub(crate) fn ready(&self, assignment: &Assignment) -> io::Result<()> {
        let directory = self.container(assignment.id);
        if !self.label(assignment)? && fs::remove_file(directory.join(STARTING)).is_ok() {
            File::create(directory.join(READY))?;
        }
        Ok(())
    }

    /// Returns whether the label is new.
    fn label(&self, assignment: &Assignment) -> io::Result<bool> {
        let path = self.container(assignment.id).join(LABEL);
        let Some(layer) = layer_of(assignment).filter(|_| !path.exists()) else {
            return Ok(false);
        };
        let layers = assignment.image.iter().flat_map(|it| &it.layers);
        let image = layers.map(|it| {
            artefacts::entry_path::<artefacts::Layers>(Path::new(""), &it.digest)
                .display()
                .to_string()
        });
        fs::write(
            path,
            Label {
                layer,
                image: image.collect(),
            }
            .encode(),
        )?;
        Ok(true)
    }

    /// Moves the layer of a container that has ended out of its directory, if it has data.
    pub(crate) fn keep(&self, id: FrontendId) -> io::Result<()> {
        let Some((layer, files)) = self.scan(id) else {
            return Ok(());
        };
        let _moving = self.moving.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = self.ended_root().join(layer.id.to_string());
        let (partial, data) = (directory.join("partial"), directory.join("data"));
        let _ = fs::remove_dir_all(&partial);
        let label = Label {
            layer,
            image: Vec::new(),
        }
        .encode();
        let result = create_private_dir(&directory)
            .and_then(|()| write_atomic(&directory.join(LABEL), &label, 0o600))
            .and_then(
                |()| match fs::rename(self.keeper(id).join("upper"), &data) {
                    Err(_) if data.exists() => Ok(()),
                    Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                        volume::copy_layer(&files, Path::new(""), &[PathBuf::new()], &partial)?;
                        fs::rename(&partial, &data)
                    }
                    result => result,
                },
            );
        self.kept.notify_one();
        match result {
            // The layer may be what fills the disk, and then nothing could start on this node.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                tracing::error!(frontend = %id, %error, "cannot keep the files that a container has written");
                let _ = fs::remove_dir_all(directory);
                Ok(())
            }
            result => result,
        }
    }

    /// Gives the new volumes of a container the files that its service has written at their paths.
    /// All come from one layer, because a database and its uploads belong together.
    pub(crate) fn stage_first_files(&self, assignment: &Assignment) -> io::Result<()> {
        let is_empty = |path: &PathBuf| fs::read_dir(path).is_ok_and(|mut it| it.next().is_none());
        let mounts = Vec::from_iter(assignment.mounts.iter().filter_map(|it| {
            match (&it.source, it.first_files) {
                (MountSource::Volume(id), Some(FirstFiles::Written)) => {
                    Some((&*it.path, self.volumes.directory(*id)))
                }
                _ => None,
            }
        }));
        let Some(own) = layer_of(assignment).filter(|_| mounts.iter().any(|it| is_empty(&it.1)))
        else {
            return Ok(());
        };
        let _moving = self.moving.lock().unwrap_or_else(PoisonError::into_inner);
        let is_peer = |it: &Layer| {
            (
                &it.environment,
                it.environment_created,
                &it.service,
                it.is_of_job,
            ) == (
                &own.environment,
                own.environment_created,
                &own.service,
                false,
            )
        };
        // In the order in which a layer moves, so that none is missed.
        let running = self
            .containers()
            .filter(|id| read_label(&self.container(*id)).is_some_and(|it| is_peer(&it.layer)));
        let mut all = Vec::from_iter(running.filter_map(|id| self.scan(id)));
        for root in [&self.ended_root(), self.volumes.root()] {
            all.extend(ended_in(root).filter(|it| is_peer(&it.0)));
        }
        all.retain(|(it, _)| mounts.iter().any(|(path, _)| it.has_files_for(path)));
        let newest = all
            .iter()
            .map(|it| &it.0)
            .max_by_key(|it| it.id)
            .map(|it| &it.release);
        let Some((_, files)) = all
            .iter()
            .max_by_key(|(it, _)| (Some(&it.release) == newest, it.changed_bytes, it.id))
        else {
            return Ok(());
        };
        mounts
            .iter()
            .try_for_each(|(path, volume)| stage(files, path, volume))
    }

    fn empty_large_logs(&self) -> Vec<logs::Log> {
        let layers = (self.containers()).map(|it| (it, self.keeper(it).join("upper")));
        fleet_images::space::measure(&self.root)
            .map_or_else(|_| Vec::new(), |disk| logs::make_room(layers, disk))
    }

    /// Returns the layer of a container with its directory, if it has data.
    fn scan(&self, id: FrontendId) -> Option<(Layer, File)> {
        let (directory, keeper) = (self.container(id), self.keeper(id));
        let Label { layer, image } = read_label(&directory)?;
        let files = File::open(keeper.join("upper")).ok()?;
        // Without a mark, the time of the mount counts.
        let ready = [directory.join(READY), keeper.join("work")]
            .iter()
            .find_map(|it| it.metadata().ok()?.modified().ok());
        let cache = self.root.join(artefacts::LAYER_CACHE_DIR);
        let image = image.iter().map(|it| cache.join(it)).collect();
        let Scan {
            paths,
            changed_bytes,
            ..
        } = Scan::of(
            &files,
            image,
            ready.filter(|_| !directory.join(STARTING).exists()),
        );
        (!paths.is_empty()).then_some((
            Layer {
                paths,
                changed_bytes,
                ..layer
            },
            files,
        ))
    }

    fn containers(&self) -> impl Iterator<Item = FrontendId> {
        let entries = fs::read_dir(self.root.join("containers"))
            .into_iter()
            .flatten()
            .flatten();
        entries.filter_map(|it| it.file_name().to_str()?.parse().ok().map(FrontendId))
    }

    fn container(&self, id: FrontendId) -> PathBuf {
        self.root.join(format!("containers/{id}"))
    }

    fn keeper(&self, id: FrontendId) -> PathBuf {
        self.container(id).join(process_id(id).as_str())
    }

    fn ended_root(&self) -> PathBuf {
        self.volumes.root().join(ENDED_LAYERS)
    }
}

/// Moves the layers with data to the volumes, which stay when a node leaves. No container may run. Blocks.
pub fn keep_written_files(paths: &Paths, cluster_id: &str) -> io::Result<()> {
    let store = Store::new(
        paths.volumes().join(cluster_id),
        paths.worker().join("volumes"),
    );
    let layers = WritableLayers::new(paths.worker(), Arc::new(store));
    layers.containers().try_for_each(|id| layers.keep(id))
}

/// Returns `None` for a plain process, and for a resource, which has no release.
fn layer_of(assignment: &Assignment) -> Option<Layer> {
    assignment
        .image
        .as_ref()
        .filter(|_| !assignment.release_id.is_empty())?;
    Some(Layer {
        id: UNIX_EPOCH.elapsed().ok()?.as_nanos() as u64,
        environment: EnvironmentKey {
            app: AppName::parse(&assignment.app).ok()?,
            name: EnvironmentName::parse(&assignment.environment).ok()?,
        },
        environment_created: Time(assignment.environment_created_unix_ms),
        service: ServiceName::parse(&assignment.service).ok()?,
        release: assignment.release_id.clone(),
        is_of_job: assignment.job.is_some(),
        paths: Default::default(),
        changed_bytes: 0,
    })
}

fn stage(layer: &File, mount: &str, volume: &Path) -> io::Result<()> {
    let relative = |path: &str| PathBuf::from(path.trim_start_matches('/'));
    match kept_file(mount) {
        Some(file) => {
            let paths = Vec::from_iter(
                JOURNALS
                    .iter()
                    .chain(&[""])
                    .map(|it| relative(&format!("{file}{it}"))),
            );
            volume::stage_written(layer, &relative(file).with_file_name(""), &paths, volume)
        }
        None => volume::stage_written(layer, &relative(mount), &[relative(mount)], volume),
    }
}

fn read_label(directory: &Path) -> Option<Label> {
    Label::decode(&fs::read(directory.join(LABEL)).ok()?).ok()
}

/// Returns the layers among the directories in `root`.
fn ended_in(root: &Path) -> impl Iterator<Item = (Layer, File)> + use<> {
    let paths = fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    paths.filter_map(|it| Some((read_label(&it)?.layer, File::open(it.join("data")).ok()?)))
}
