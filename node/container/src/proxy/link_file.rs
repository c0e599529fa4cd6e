//! The file in which the worker passes the links of a frontend to its keepers. The keeper relays
//! the container's connections to the link's targets.
//!
//! The worker replaces the file when a target changes. A keeper checks for a new file at each new
//! connection, so the two processes need no connection and can restart independently.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fleet_model::process::assignment::Link;
use fleet_wire::Wire;

use super::udp::Targets;

#[derive(Wire)]
struct Content {
    #[wire(1)]
    links: Vec<Link>,
}

pub struct LinkFile {
    path: PathBuf,
    /// The file that was read last. Its `nlink` drops to 0 when the worker replaces it.
    file: File,
    /// The links as they were when the keeper started. Only their targets can change.
    links: Vec<Link>,
    /// The current targets of each link.
    targets: Vec<Targets>,
}

impl LinkFile {
    /// Replaces the file atomically. It is not synced, because the containers that use it do not
    /// survive a reboot.
    pub fn write(path: &Path, links: &[Link]) -> io::Result<()> {
        let (temporary, links) = (path.with_extension("tmp"), links.to_vec());
        fs::write(&temporary, Content { links }.encode())?;
        fs::rename(temporary, path)
    }

    pub fn open(path: &Path) -> io::Result<Self> {
        let (file, links) = read(path)?;
        Ok(Self {
            path: path.to_owned(),
            file,
            targets: links.iter().map(|link| link.targets[..].into()).collect(),
            links,
        })
    }

    pub fn links(&self) -> &[Link] {
        &self.links
    }

    /// Returns the current targets of the link at `index`, or the last known ones after an error.
    pub(super) fn targets(&mut self, index: usize) -> Targets {
        if self.file.metadata().is_ok_and(|file| file.nlink() == 0)
            && let Ok((file, newer)) = read(&self.path)
        {
            let targets = |link: &Link| {
                let same = |new: &&Link| new.hosts == link.hosts && new.port == link.port;
                let new = newer.iter().find(same);
                new.map(|new| new.targets[..].into()).unwrap_or_default()
            };
            self.targets = self.links.iter().map(targets).collect();
            self.file = file;
        }
        self.targets[index].clone()
    }
}

fn read(path: &Path) -> io::Result<(File, Vec<Link>)> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    file.read_to_end(&mut bytes)?;
    let content = Content::decode(&bytes).map_err(io::Error::other)?;
    Ok((file, content.links))
}
