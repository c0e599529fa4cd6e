//! Moves the text files in which version 0.1.0 kept the output of frontends into the store.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::PathBuf;

use crate::segment::{self, SEGMENT_BYTES};
use crate::store::if_exists;
use crate::{LogName, MAX_LINE, MAX_RECORD, Record, Store, Stream};

impl Store {
    /// Merges files with lines `TIME out|err TEXT` by time into the log `name`, and deletes them.
    /// Each path comes with the text form of its [`Source`](crate::Source), which names the process
    /// that wrote the file.
    pub fn import(&self, name: &LogName, files: &[(PathBuf, String)]) -> io::Result<()> {
        let dir = self.create(name)?;
        // The next record of each file.
        let mut next_records = BTreeMap::new();
        for (index, (path, source)) in files.iter().enumerate() {
            if let Some(mut file) = if_exists(File::open(path))?.map(BufReader::new)
                && let Some((time, record)) = read_record(&mut file, source)?
            {
                next_records.insert((time, index), (record, file));
            }
        }
        // Number the segments (the files of a log) by time in milliseconds. The log writer, which
        // stores new output, uses microseconds, so imported segments sort first. A repeated import
        // gets the same numbers.
        let mut number = next_records
            .keys()
            .next()
            .map_or(0, |(time, _)| time / 1000);
        let mut records = Vec::new();
        while let Some(((_, index), (record, mut file))) = next_records.pop_first() {
            records.extend(record);
            if let Some((time, record)) = read_record(&mut file, &files[index].1)? {
                next_records.insert((time, index), (record, file));
            }
            if records.len() as u64 >= SEGMENT_BYTES || next_records.is_empty() {
                segment::write_sealed(&dir, number, &records)?;
                records.clear();
                number += 1;
            }
        }
        files
            .iter()
            .try_for_each(|(path, _)| if_exists(fs::remove_file(path)).map(drop))
    }
}

/// The next valid line as an encoded record, with its time.
fn read_record(file: &mut BufReader<File>, source: &str) -> io::Result<Option<(u64, Vec<u8>)>> {
    let mut line = Vec::new();
    while file.take(MAX_RECORD as u64).read_until(b'\n', &mut line)? > 0 {
        if let Some(record) = parse(&line, source) {
            return Ok(Some((record.time_us, record.encode())));
        }
        line.clear();
    }
    Ok(None)
}

fn parse<'a>(line: &'a [u8], source: &'a str) -> Option<Record<'a>> {
    let mut fields = line.strip_suffix(b"\n")?.splitn(3, |byte| *byte == b' ');
    let time: jiff::Timestamp = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
    Some(Record {
        time_us: time.as_microsecond().try_into().ok()?,
        stream: match fields.next()? {
            b"out" => Stream::Out,
            _ => Stream::Err,
        },
        source,
        text: fields.next().filter(|text| text.len() <= MAX_LINE)?,
    })
}
