//! Reads all objects of the archive of a database, and finds those that are missing.

use std::collections::BTreeMap;

use fleet_model::{
    Time,
    data::resource::{
        archive::{Archive, END_OBJECT, End, Position},
        wal::{self, Wal},
    },
};
use fleet_offsite::{Error, Repository};

/// Enough for the history of 20,000 fail-overs.
const MAX_TEXT_BYTES: u64 = 1 << 20;
/// Further missing files are only counted, up to the second limit.
const NAMED_MISSING: usize = 10;
const MAX_MISSING: usize = 100_000;

/// An archive with the size of each of its objects.
pub(super) struct Stored<'a> {
    archive: &'a Archive,
    objects: BTreeMap<String, u64>,
    end: Option<End>,
    faults: Vec<String>,
}

impl<'a> Stored<'a> {
    pub(super) async fn list(repository: &Repository, archive: &'a Archive) -> Result<Self, Error> {
        // The end comes first, because a running cluster can add segments meanwhile.
        let (object, mut faults) = (format!("{}/{END_OBJECT}", archive.directory), Vec::new());
        let end = match repository
            .read_archived_start(&object, MAX_TEXT_BYTES)
            .await
        {
            Err(Error::Missing(_)) => None,
            other => note_damage(other, &mut faults)?,
        };
        let mut objects = repository.list_archived(&archive.directory).await?;
        objects.remove(END_OBJECT);
        Ok(Self {
            archive,
            objects,
            end: end.and_then(|text| End::parse(&String::from_utf8_lossy(&text))),
            faults,
        })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.objects.values().sum()
    }

    /// Returns the time before which it has all commits, or a sentence for each fault.
    pub(super) async fn check(
        mut self,
        repository: &Repository,
        progress: impl Fn(u64),
    ) -> Result<Result<Time, Vec<String>>, Error> {
        let Archive {
            directory,
            bases,
            next,
            until,
            ..
        } = self.archive;
        let ends = [*next].into_iter().chain(self.end.map(|it| it.next));
        let names = || self.objects.keys().map(String::as_str);
        let timelines = names()
            .filter_map(wal::timeline_of)
            .chain(ends.clone().map(|it| it.timeline));
        let timeline = timelines.max().unwrap_or(1);
        let (mut segment_bytes, mut history) = (None, Vec::new());
        for (name, bytes) in &self.objects {
            let object = format!("{directory}/{name}");
            let read = repository
                .read_archived_start(&object, MAX_TEXT_BYTES)
                .await;
            match note_damage(read, &mut self.faults)? {
                Some(text) if *name == format!("{timeline:08X}.history") => history = text,
                Some(start) if name.len() == 24 => segment_bytes = wal::segment_bytes(&start),
                _ => {}
            }
            progress(*bytes);
        }
        let end = Position {
            timeline,
            offset: u64::MAX,
        };
        let wal = Wal::new(
            end,
            segment_bytes.unwrap_or(16 << 20),
            &String::from_utf8_lossy(&history),
        );
        let files = (wal.iter().zip(bases.first()))
            .flat_map(|(wal, base)| wal.files_since(&base.name, ends.clone(), names()));
        let needed = bases
            .iter()
            .map(|it| format!("base/{}", it.name))
            .chain(files);
        let mut missing = needed
            .filter(|name| !self.objects.contains_key(name))
            .take(MAX_MISSING);
        let named = missing.by_ref().take(NAMED_MISSING);
        self.faults
            .extend(named.map(|name| Error::Missing(format!("{directory}/{name}")).to_string()));
        if let more @ 1.. = missing.count() {
            self.faults
                .push(format!("at least {more} more objects are missing"));
        }
        Ok(match self.faults.is_empty() {
            true => Ok(self.end.map_or(*until, |it| it.until.max(*until))),
            false => Err(self.faults),
        })
    }
}

fn note_damage<T>(result: Result<T, Error>, faults: &mut Vec<String>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_damage() => {
            faults.push(error.to_string());
            Ok(None)
        }
        other => other.map(Some),
    }
}
