//! Detects the compression of an archive from its first bytes, never from a file name.

use std::{
    cell::Cell,
    io::{self, BufReader, Read},
    rc::Rc,
};

use super::{Error, Format, header};

/// Limits the decoder's window to 2^25 bytes (32 MiB). That is enough for `zstd -19` and
/// `--long=25`, and half of the memory that one upload may use.
const ZSTD_WINDOW_LOG: u32 = 25;

/// Returns the format and the decompressed tar stream. `count` follows the bytes that the stream has
/// taken from `reader`.
pub(super) fn open<'a>(
    mut reader: impl Read + 'a,
    count: Rc<Cell<u64>>,
) -> Result<(Format, Box<dyn Read + 'a>), Error> {
    let mut head = Vec::with_capacity(header::BLOCK);
    reader
        .by_ref()
        .take(header::BLOCK as u64)
        .read_to_end(&mut head)
        .map_err(|source| Error::Read { source })?;
    let format = detect(&head)?;
    let inner = io::Cursor::new(head).chain(reader);
    let source = CountingReader { inner, count };
    let decompress_error = |source| Error::Decompress {
        format,
        entry: None,
        source,
    };
    let decompressed: Box<dyn Read + 'a> = match format {
        Format::Tar => Box::new(BufReader::with_capacity(64 << 10, source)),
        Format::Gzip => Box::new(flate2::read::MultiGzDecoder::new(source)),
        Format::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::new(source).map_err(decompress_error)?;
            decoder
                .window_log_max(ZSTD_WINDOW_LOG)
                .map_err(decompress_error)?;
            Box::new(decoder)
        }
    };
    Ok((format, decompressed))
}

struct CountingReader<R> {
    inner: R,
    count: Rc<Cell<u64>>,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.count.set(self.count.get() + read as u64);
        Ok(read)
    }
}

fn detect(head: &[u8]) -> Result<Format, Error> {
    // The magic numbers of RFC 1952 (with deflate, its only method) and RFC 8878.
    if head.starts_with(&[0x1f, 0x8b, 0x08]) {
        return Ok(Format::Gzip);
    }
    // An image layer that fleet has stored is zstd too, but begins with `MARKER`, a skippable
    // frame.
    if head.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) || head.starts_with(&fleet_images::layer::MARKER)
    {
        return Ok(Format::Zstd);
    }
    if header::looks_like_tar(head) {
        return Ok(Format::Tar);
    }
    let unsupported_formats: [(&[u8], &str); 5] = [
        (b"PK\x03\x04", "a zip archive"),
        (b"\xfd7zXZ\0", "xz"),
        (b"BZh", "bzip2"),
        (b"\x04\x22\x4d\x18", "lz4"),
        (b"7z\xbc\xaf\x27\x1c", "7-Zip"),
    ];
    let looks_like = unsupported_formats
        .iter()
        .find(|(magic, _)| head.starts_with(magic));
    Err(Error::UnknownFormat {
        looks_like: looks_like.map(|(_, kind)| *kind),
    })
}
