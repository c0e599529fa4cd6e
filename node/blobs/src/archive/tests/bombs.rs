//! Decompression bombs, and how early reading them stops.

use std::io::{self, Read, Write};

use super::{
    build::{Tar, gzip, header, zstd},
    *,
};

/// Compresses `head`, then zeros until the stream has `size` bytes.
fn padded_with_zeros(head: Vec<u8>, size: u64) -> Vec<u8> {
    let mut packer = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    packer.write_all(&head).unwrap();
    io::copy(
        &mut io::repeat(0).take(size - head.len() as u64),
        &mut packer,
    )
    .unwrap();
    packer.finish().unwrap()
}

struct CountingReader<R> {
    inner: R,
    read: u64,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.read += read as u64;
        Ok(read)
    }
}

#[test]
fn an_entry_that_declares_too_large_a_size_is_refused_unread() {
    let head = Tar::new()
        .raw(header(b'0', b"zeros", b"", 8_000_000_000), b"")
        .without_end();
    let expected = r#"the archive unpacks to more than 2147483648 bytes with entry "zeros""#;
    assert_eq!(
        validate(&head, &Limits::default()),
        Err(expected.to_owned())
    );
}

#[test]
fn a_file_of_zeros_stops_at_the_compression_ratio_limit() {
    let gigabytes = 2_000_000_000;
    let head = Tar::new()
        .raw(header(b'0', b"zeros", b"", gigabytes), b"")
        .without_end();
    let bomb = padded_with_zeros(head, 300 << 20);
    assert!(bomb.len() < 100_000);
    // If reading had continued, the error would be a truncated archive.
    let expected = r#"the archive unpacks to more than 200 times its size with entry "zeros""#;
    assert_eq!(
        validate(&bomb, &Limits::default()),
        Err(expected.to_owned())
    );
}

#[test]
fn many_valid_files_stop_at_the_size_limit() {
    // Varied content, so that the ratio limit does not apply.
    let noise: String = (0..1 << 20)
        .map(|n: u32| char::from(b' ' + (n.wrapping_mul(n) % 89) as u8))
        .collect();
    let tar = (0..5)
        .fold(Tar::new(), |tar, n| tar.file(&n.to_string(), &noise))
        .end();
    let limits = Limits {
        max_unpacked_bytes: 3 << 20,
        ..Limits::default()
    };
    let expected = r#"the archive unpacks to more than 3145728 bytes with entry "2""#;
    assert_eq!(validate(&tar, &limits), Err(expected.to_owned()));
    let exact = Limits {
        max_unpacked_bytes: tar.len() as u64,
        ..Limits::default()
    };
    assert_eq!(validate(&tar, &exact).unwrap().unpacked, tar.len() as u64);
}

#[test]
fn ten_gigabytes_of_trailing_zeros_are_not_read() {
    // The frames add up to 10 GiB, but only the first few are read.
    let frame = zstd(&vec![0; 64 << 20]);
    let rest = io::repeat(0).take(0).chain(Repeated {
        frame: &frame,
        remaining_frames: 160,
        position: 0,
    });
    let archive = zstd(&Tar::new().end());
    let mut counted = CountingReader {
        inner: archive.chain(rest),
        read: 0,
    };
    let message = message(inspect(&mut counted, &Limits::default()).unwrap_err());
    assert!(
        message.ends_with("there are too many zeros after the end of the archive"),
        "{message}"
    );
    assert!(counted.read < 1 << 20, "{} bytes were read", counted.read);
}

struct Repeated<'a> {
    frame: &'a [u8],
    remaining_frames: usize,
    position: usize,
}

impl Read for Repeated<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position == self.frame.len() {
            (self.position, self.remaining_frames) = (0, self.remaining_frames.saturating_sub(1));
        }
        if self.remaining_frames == 0 {
            return Ok(0);
        }
        let read = (&self.frame[self.position..]).read(buffer)?;
        self.position += read;
        Ok(read)
    }
}

#[test]
fn entries_names_and_records_have_their_limits() {
    let limits = Limits {
        max_entries: 100,
        max_total_name_bytes: 1000,
        ..Limits::default()
    };
    let files = |count: usize| (1..count).fold(Tar::new(), |tar, n| tar.file(&n.to_string(), ""));
    assert_eq!(validate(&files(100).end(), &limits).unwrap().entries, 100);
    let too_many = Err("the archive has more than 100 entries".to_owned());
    assert_eq!(validate(&files(101).end(), &limits), too_many);
    // Parent directories count as entries even if the archive does not list them.
    let implied = (0..30).fold(Tar::new(), |tar, n| tar.file(&format!("{n}/b/c/d"), ""));
    assert_eq!(validate(&implied.end(), &limits), too_many);
    let same = (0..400).fold(Tar::new(), |tar, _| tar.directory("d"));
    assert_eq!(validate(&same.end(), &limits), too_many);
    // Records are tar headers that hold only metadata: `g` is a global PAX header, and `L` a GNU
    // long name.
    let records = (0..400).fold(Tar::new(), |tar, _| tar.entry(b'g', "", "", b"6 a=b\n"));
    assert_eq!(validate(&records.end(), &limits), too_many);
    let names = (10..30).fold(Tar::new(), |tar, n| tar.file(&n.to_string().repeat(49), ""));
    let too_long = "the names in the archive take more than 1000 bytes".to_owned();
    assert_eq!(validate(&names.end(), &limits), Err(too_long));

    let record = Tar::new().raw(header(b'L', b"", b"", 1 << 31), b"").end();
    let expected = r#"the archive is damaged at entry "fleet.yml": a record is too large"#;
    assert_eq!(
        validate(&gzip(&record), &Limits::default()),
        Err(expected.to_owned())
    );
}

#[test]
fn an_oversized_zstd_window_is_refused() {
    let mut packer = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    packer.window_log(27).unwrap();
    packer.write_all(&Tar::new().end()).unwrap();
    let message = validate(&packer.finish().unwrap(), &Limits::default()).unwrap_err();
    assert!(
        message.starts_with("failed to decompress zstd"),
        "{message}"
    );
}
