//! Detects the compression of an archive from its first bytes, never from a file name.

use std::io::{self, BufReader, Read};

use super::{
    Error, Format, Limits, header,
    meter::{ByteCountingReader, Counter, LimitedReader},
};

/// Limits the decoder's window to 2^25 bytes (32 MiB). That is enough for `zstd -19` and
/// `--long=25`, and half of the memory that one upload may use.
const ZSTD_WINDOW_LOG: u32 = 25;

/// Returns the format and the decompressed tar stream, which enforces the limits.
pub(super) fn open<'a>(
    mut reader: impl Read + 'a,
    limits: &Limits,
) -> Result<(Format, LimitedReader<Box<dyn Read + 'a>>), Error> {
    let mut head = Vec::with_capacity(header::BLOCK);
    reader
        .by_ref()
        .take(header::BLOCK as u64)
        .read_to_end(&mut head)
        .map_err(|source| Error::Read { source })?;
    let format = detect(&head)?;
    let compressed_bytes = Counter::default();
    let source = ByteCountingReader::new(
        io::Cursor::new(head).chain(reader),
        compressed_bytes.clone(),
    );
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
    Ok((
        format,
        LimitedReader::new(decompressed, compressed_bytes, limits),
    ))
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
