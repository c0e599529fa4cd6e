//! Sets the modification times of unpacked files, which web servers and interpreters compare.

use std::{fs::File, io, path::Path};

use fleet_images::tree;
use rustix::fs::{AtFlags, Timespec, Timestamps, utimensat};

/// An extreme value is clamped to the range that all file systems support (until 2106).
pub(super) fn timestamps(seconds: u64) -> Timestamps {
    let tv_sec = i64::from(u32::try_from(seconds).unwrap_or(u32::MAX));
    let stamp = Timespec { tv_sec, tv_nsec: 0 };
    Timestamps {
        last_access: stamp,
        last_modification: stamp,
    }
}

/// Sets the times of everything below `directory`, which no other process may change.
/// Links are not followed.
pub(super) fn set_below(directory: &Path, seconds: u64) -> io::Result<()> {
    let (root, times) = (File::open(directory)?, timestamps(seconds));
    tree::walk(directory, |node| {
        if !node.path.as_os_str().is_empty() {
            utimensat(&root, node.path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::MetadataExt as _;

    use crate::archive::{Limits, unpack_dated};

    /// Unpacks the files `a` and `sub/b` with these times, and returns the times on disk.
    fn unpacked(times: [u64; 2], date: Option<u64>) -> [i64; 2] {
        let paths = ["a", "sub/b"];
        let mut tar = tar::Builder::new(Vec::new());
        for (path, time) in paths.into_iter().zip(times) {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(0);
            header.set_mtime(time);
            tar.append_data(&mut header, path, std::io::empty())
                .unwrap();
        }
        let parent = tempfile::tempdir().unwrap();
        let tree = parent.path().join("tree");
        unpack_dated(
            &tar.into_inner().unwrap()[..],
            &tree,
            &Limits::default(),
            date,
        )
        .unwrap();
        paths.map(|path| tree.join(path).metadata().unwrap().mtime())
    }

    #[test]
    fn the_date_replaces_a_time_that_all_files_share() {
        assert_eq!(unpacked([0, 0], Some(900)), [900, 900]);
        assert_eq!(unpacked([70, 70], Some(900)), [900, 900]);
        assert_eq!(unpacked([70, 80], Some(900)), [70, 80]);
        assert_eq!(unpacked([70, 70], None), [70, 70]);
    }
}
