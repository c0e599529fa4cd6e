//! The history of metrics, in a RocksDB of its own. All methods block.
//!
//! A key is [`INDEX`] or [`RECORDS`], the three numbers of a [`BatchId`] in big-endian order, and for
//! a record its series. A query therefore reads nothing of other environments.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use fleet_model::history::{Batch, BatchId, Inventory, Record, Steps};
use fleet_wire::Wire as _;
use rocksdb::{
    BlockBasedOptions, Cache, DB, ErrorKind, IteratorMode, Options, PrefixRange, ReadOptions,
    WriteBatch,
};

/// Its value is the batch without records.
const INDEX: u8 = 0;
const RECORDS: u8 = 1;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Database(#[from] rocksdb::Error),
    #[error(transparent)]
    Decode(#[from] fleet_wire::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub struct History {
    directory: PathBuf,
    /// It is opened when needed, and again after an error, so that it never stops the process.
    open: Mutex<Option<(DB, Inventory)>>,
}

impl History {
    #[must_use]
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            open: Mutex::default(),
        }
    }

    pub fn inventory(&self) -> Result<Inventory, Error> {
        self.with(|_, inventory| Ok(inventory.clone()))
    }

    /// Stores a batch unless it is known, and deletes those that it displaces.
    pub fn put(&self, batch: &Batch) -> Result<(), Error> {
        self.with(|db, inventory| {
            let Batch { id, ticks, .. } = *batch;
            if !inventory.lacks(&id, ticks) {
                return Ok(());
            }
            let mut write = WriteBatch::default();
            write.put(
                key(INDEX, &id, ""),
                Batch {
                    id,
                    ticks,
                    records: Default::default(),
                }
                .encode(),
            );
            for (series, record) in &batch.records {
                write.put(key(RECORDS, &id, series), record.encode());
            }
            db.write(write)?;
            inventory.batches.insert(id, ticks);
            for id in inventory.expired(id.period) {
                let mut write = WriteBatch::default();
                write.delete(key(INDEX, &id, ""));
                for entry in scan(db, key(RECORDS, &id, "")) {
                    write.delete(entry?.0);
                }
                db.write(write)?;
                inventory.batches.remove(&id);
            }
            Ok(())
        })
    }

    pub fn get(&self, id: BatchId) -> Result<Option<Batch>, Error> {
        self.with(|db, inventory| {
            let records = records(db, &id, "").collect::<Result<_, _>>()?;
            Ok(inventory
                .batches
                .get(&id)
                .map(|&ticks| Batch { id, ticks, records }))
        })
    }

    /// Visits the records whose series begins with `prefix`, each with the rest of that name.
    pub fn read(
        &self,
        steps: &Steps,
        prefix: &str,
        mut visit: impl FnMut(&BatchId, String, Record),
    ) -> Result<(), Error> {
        self.with(|db, inventory| {
            for id in inventory.select(steps) {
                for entry in records(db, &id, prefix) {
                    let (name, record) = entry?;
                    visit(&id, name, record);
                }
            }
            Ok(())
        })
    }

    fn with<T>(
        &self,
        work: impl FnOnce(&DB, &mut Inventory) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut slot = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let opened = slot.take().map_or_else(|| open(&self.directory), Ok);
        let result = opened.and_then(|(db, mut inventory)| {
            let value = work(&db, &mut inventory)?;
            *slot = Some((db, inventory));
            Ok(value)
        });
        if matches!(&result, Err(Error::Database(error)) if error.kind() == ErrorKind::Corruption) {
            let aside = self.directory.with_extension("damaged");
            tracing::error!(directory = %aside.display(), "the history of metrics is damaged, and is set aside");
            let _ = fs::remove_dir_all(&aside);
            fs::rename(&self.directory, aside)?;
        }
        result
    }
}

fn open(directory: &Path) -> Result<(DB, Inventory), Error> {
    let (mut options, mut table) = (Options::default(), BlockBasedOptions::default());
    // The defaults take over 100 MB of memory, and as much of the disk while it is empty.
    table.set_block_cache(&Cache::new_lru_cache(1 << 20));
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(2 << 20);
    options.set_target_file_size_base(4 << 20);
    options.set_max_bytes_for_level_base(16 << 20);
    options.set_manifest_preallocation_size(64 << 10);
    options.set_max_manifest_file_size(1 << 20);
    options.set_max_file_opening_threads(1);
    options.set_stats_dump_period_sec(0);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    // The default depends on how RocksDB was built, and the build in the packages has no codec.
    options.set_compression_type(rocksdb::DBCompressionType::None);
    options.create_if_missing(true);
    let (db, mut inventory) = (DB::open(&options, directory)?, Inventory::default());
    for entry in scan(&db, vec![INDEX]) {
        let batch = Batch::decode(&entry?.1)?;
        inventory.batches.insert(batch.id, batch.ticks);
    }
    Ok((db, inventory))
}

fn key(kind: u8, id: &BatchId, series: &str) -> Vec<u8> {
    let numbers = [id.period.0, id.start.0, id.collector.0].map(u64::to_be_bytes);
    [&[kind], numbers.as_flattened(), series.as_bytes()].concat()
}

fn scan(db: &DB, prefix: Vec<u8>) -> rocksdb::DBIterator<'_> {
    let mut options = ReadOptions::default();
    options.set_iterate_range(PrefixRange(prefix));
    db.iterator_opt(IteratorMode::Start, options)
}

fn records(
    db: &DB,
    id: &BatchId,
    prefix: &str,
) -> impl Iterator<Item = Result<(String, Record), Error>> {
    let prefix = key(RECORDS, id, prefix);
    let length = prefix.len();
    scan(db, prefix).map(move |entry| {
        let (key, value) = entry?;
        Ok((
            String::from_utf8_lossy(&key[length..]).into_owned(),
            Record::decode(&value)?,
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fleet_model::{
        Time,
        history::{Gauge, TICK},
        time::Millis,
    };

    use super::*;

    fn batch(number: u64, ticks: u64) -> Batch {
        let id = BatchId {
            period: TICK,
            start: Time(number * TICK.0),
            collector: Time(1),
        };
        let records = ["a/prod/web", "a/prod-2/web"]
            .map(|it| (it.to_owned(), Record::default()))
            .into();
        Batch { id, ticks, records }
    }

    #[test]
    fn it_keeps_the_newest_copies_of_a_bounded_number_of_batches() {
        let directory = tempfile::tempdir().unwrap();
        let reopen = || History::new(directory.path().to_owned());
        let history = reopen();
        (0..2_000).for_each(|number| history.put(&batch(number, 2)).unwrap());
        drop(history);
        let history = reopen();
        history.put(&batch(1_999, 1)).unwrap();
        history.put(&batch(0, 9)).unwrap();
        assert_eq!(
            history.get(batch(1_999, 0).id).unwrap(),
            Some(batch(1_999, 2))
        );
        assert_eq!(
            history
                .with(|db, _| Ok(db.iterator(IteratorMode::Start).count()))
                .unwrap(),
            3 * 1_280
        );

        let (mut names, now) = (Vec::new(), Time(2_000 * TICK.0));
        let steps = Steps::new(now.minus(TICK), now, 10, now).unwrap();
        history
            .read(&steps, "a/prod/", |_, name, _| names.push(name))
            .unwrap();
        assert_eq!(names, ["web"]);
    }

    #[test]
    #[ignore = "long"]
    fn the_disk_use_of_300_services_stops_growing() {
        // A busy service: five metrics, and latencies in 30 buckets.
        let gauge = Gauge {
            samples: 60,
            sum: 1 << 26,
            max: 1 << 20,
        };
        let fields = (
            BTreeMap::from_iter((1..6_u32).map(|it| (it, gauge))),
            BTreeMap::from_iter((40..70_u32).map(|it| (it, 1_000_u64))),
        );
        let (directory, mut batch) = (tempfile::tempdir().unwrap(), batch(0, 1));
        batch.records = (0..300)
            .map(|it| {
                (
                    format!("app{it}/prod/web"),
                    Record::decode(&fields.encode()).unwrap(),
                )
            })
            .collect();
        let (history, mut sizes) = (History::new(directory.path().to_owned()), Vec::new());
        for round in 0..3 {
            for (seconds, count) in [(10, 1_280), (60, 3_080), (600, 5_240), (3_600, 1_040)] {
                for number in round * count..(round + 1) * count {
                    (batch.id.period, batch.id.start) =
                        (Millis::seconds(seconds), Time(number * seconds * 1_000));
                    history.put(&batch).unwrap();
                }
            }
            sizes.push(
                fs::read_dir(&directory)
                    .unwrap()
                    .flat_map(|it| it?.metadata())
                    .map(|it| it.len())
                    .sum::<u64>()
                    / 1_000_000,
            );
        }
        let (now, began, mut read) = (batch.id.start, std::time::Instant::now(), 0);
        history
            .read(
                &Steps::new(Time(0), now, 120, now).unwrap(),
                "app7/prod/",
                |_, _, _| read += 1,
            )
            .unwrap();
        println!(
            "MB after each turnover: {sizes:?}; 35 days of a service take {:?}",
            began.elapsed()
        );
        assert!(read >= 840 && sizes[2] < 2 * sizes[0]);
    }

    #[test]
    fn tables_are_not_compressed() {
        let directory = tempfile::tempdir().unwrap();
        let tables = History::new(directory.path().to_owned()).with(|db, _| {
            db.put("key", vec![0; 100_000])?;
            db.flush()?;
            Ok(db.live_files()?)
        });
        assert!(tables.unwrap().iter().any(|it| it.size > 100_000));
    }

    #[test]
    fn a_damaged_database_is_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        History::new(path.clone()).put(&batch(1, 1)).unwrap();
        fs::write(path.join("CURRENT"), "x").unwrap();
        let history = History::new(path.clone());
        assert!(history.put(&batch(2, 1)).is_err());
        history.put(&batch(2, 1)).unwrap();
        assert!(path.with_extension("damaged").exists());
    }
}
