//! Deletes segments by age and size, and deletes the logs of deleted environments.

use std::collections::BTreeMap;
use std::{fs, io};

use crate::segment::{self, Segment};
use crate::store::{create_dir, if_exists, write_durably};
use crate::{LogName, Store, micros};

/// The most segments of one log. If lines compress very well, the size limit alone would allow so
/// many files that listing them is slow.
const MAX_SEGMENTS: usize = 20_000;
/// How long the log of an unknown environment is kept. The environment may have been created after
/// this node received the list of environments.
const UNLISTED_GRACE_US: u64 = 3600 * 1_000_000;
const FILE: &str = "retention";

/// The limits of one environment on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub keep_seconds: u64,
    pub size_bytes: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            keep_seconds: 7 * 24 * 3600,
            size_bytes: 1 << 30,
        }
    }
}

impl Retention {
    #[must_use]
    pub fn keep_us(self) -> u64 {
        self.keep_seconds.saturating_mul(1_000_000)
    }
}

impl Store {
    /// Stores the limits of all environments and applies those that changed. Deletes the other
    /// logs: at once if the previous call listed them, and otherwise once their directory has been
    /// unmodified for [`UNLISTED_GRACE_US`]. Calls must not overlap.
    pub fn set_retention(&self, all: &BTreeMap<LogName, Retention>, now_us: u64) -> io::Result<()> {
        let previous = self.retention()?;
        for name in self.names()?.iter().filter(|name| !all.contains_key(name)) {
            let dir = self.dir(name);
            let modified = micros(fs::metadata(&dir)?.modified()?);
            if previous.contains_key(name) || now_us.saturating_sub(modified) > UNLISTED_GRACE_US {
                fs::remove_dir_all(dir)?;
            }
        }
        if previous == *all {
            return Ok(());
        }
        // Prune before writing the file, because lowering a limit must free space on a full disk.
        let mut text = String::new();
        for (name, limits) in all {
            if previous.get(name) != Some(limits) {
                self.prune(name, *limits, now_us)?;
            }
            text += &format!(
                "{} {} {}\n",
                name.as_str(),
                limits.keep_seconds,
                limits.size_bytes
            );
        }
        create_dir(&self.root)?;
        let temporary = self.root.join(format!("{FILE}~"));
        write_durably(&temporary, &self.root.join(FILE), text.as_bytes())
    }

    /// Applies the stored limits.
    pub fn prune_all(&self, now_us: u64) -> io::Result<()> {
        let all = self.retention()?;
        let mut result = Ok(());
        for name in self.names()? {
            let limits = all.get(&name).copied().unwrap_or_default();
            result = result.and(self.prune(&name, limits, now_us));
        }
        result
    }

    pub(crate) fn retention(&self) -> io::Result<BTreeMap<LogName, Retention>> {
        let bytes = if_exists(fs::read(self.root.join(FILE)))?.unwrap_or_default();
        let entry = |line: &str| {
            let mut fields = line.split(' ');
            let name = LogName::parse(fields.next()?)?;
            let limits = Retention {
                keep_seconds: fields.next()?.parse().ok()?,
                size_bytes: fields.next()?.parse().ok()?,
            };
            Some((name, limits))
        };
        Ok(String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(entry)
            .collect())
    }

    pub(crate) fn prune(&self, name: &LogName, limits: Retention, now_us: u64) -> io::Result<()> {
        let dir = self.dir(name);
        let mut total = 0;
        for (newer_count, segment) in segment::list(&dir)?.iter().rev().enumerate() {
            // The time of the segment's newest line.
            let last = match segment.sealed {
                Some(sealed) => sealed.span.last,
                None => match if_exists(fs::metadata(segment.path(&dir)))? {
                    Some(file) => micros(file.modified()?),
                    None => continue,
                },
            };
            // The open segment does not count towards the size limit, because it is about to be
            // compressed.
            total += sealed_size(segment);
            if total > limits.size_bytes
                || newer_count >= MAX_SEGMENTS
                || now_us.saturating_sub(last) > limits.keep_us()
            {
                segment.remove(&dir)?;
            }
        }
        Ok(())
    }

    /// Deletes the oldest segments of the largest log until `bytes` are freed or only its newest
    /// segment is left.
    pub(crate) fn evict(&self, mut bytes: u64) -> io::Result<()> {
        let mut logs = Vec::new();
        for name in self.names()? {
            let size: u64 = segment::list(&self.dir(&name))?
                .iter()
                .map(sealed_size)
                .sum();
            logs.push((size, self.dir(&name)));
        }
        let Some((_, dir)) = logs.into_iter().max() else {
            return Ok(());
        };
        let mut segments = segment::list(&dir)?;
        segments.pop();
        for segment in segments {
            if bytes == 0 {
                break;
            }
            segment.remove(&dir)?;
            bytes = bytes.saturating_sub(sealed_size(&segment));
        }
        Ok(())
    }
}

fn sealed_size(segment: &Segment) -> u64 {
    segment.sealed.map_or(0, |sealed| sealed.size)
}
