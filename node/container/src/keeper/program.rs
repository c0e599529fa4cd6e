//! Explains why the container's program cannot be executed. The kernel reports a missing program, a
//! missing interpreter and a script with CRLF line endings all as "no such file or directory".

use std::{os::unix::fs::MetadataExt as _, path::PathBuf};

use super::{config::working_dir, rootfs::Rootfs};
use crate::{Error, Spec};

/// Bytes of the program that are searched for the name of its interpreter.
const HEADER_BYTES: usize = 4096;

/// `mounts` are paths in the container whose files are not in `rootfs`. If the program may be in
/// one of them, this check is skipped, and the OCI runtime reports any error.
pub(super) fn check<'a>(
    spec: &Spec,
    rootfs: &Rootfs,
    mut mounts: impl Iterator<Item = &'a str>,
) -> Result<(), Error> {
    let name = spec.argv.first().map_or("", String::as_str);
    if mounts.any(|mount| candidates(name, spec).any(|path| path.starts_with(mount))) {
        return Ok(());
    }
    let path = find(name, spec, rootfs)?;
    let header = rootfs.read(&path, HEADER_BYTES).unwrap_or_default();
    let Some(interpreter) = script_interpreter(&header).or_else(|| elf_interpreter(&header)) else {
        return Ok(());
    };
    let interpreter = String::from_utf8_lossy(interpreter);
    if rootfs
        .metadata(&working_dir(spec).join(&*interpreter))
        .is_ok()
    {
        return Ok(());
    }
    Err(Error::NotExecutable(if interpreter.ends_with('\r') {
        format!("command {name:?} is a script with CRLF line endings; convert them to LF")
    } else {
        format!(
            "command {name:?} needs {interpreter:?}, which is not in the image; install it or use another base image"
        )
    }))
}

fn search_path<'a>(name: &str, spec: &'a Spec) -> Option<&'a String> {
    spec.env.get("PATH").filter(|_| !name.contains('/'))
}

/// Returns the paths at which the program may be, in order.
fn candidates(name: &str, spec: &Spec) -> impl Iterator<Item = PathBuf> {
    let directories = search_path(name, spec)
        .map_or("", String::as_str)
        .split(':');
    directories.map(move |directory| working_dir(spec).join(directory).join(name))
}

fn find(name: &str, spec: &Spec, rootfs: &Rootfs) -> Result<PathBuf, Error> {
    let place = search_path(name, spec)
        .map_or(format!("WORKDIR is {:?}", working_dir(spec)), |path| {
            format!("PATH is {path:?}")
        });
    let mut error = Error::NotFound(format!(
        "command {name:?} not found in the image ({place}); check command, ENTRYPOINT and CMD"
    ));
    for path in candidates(name, spec) {
        match rootfs.metadata(&path) {
            Ok(file) if file.is_file() && file.mode() & 0o111 != 0 => return Ok(path),
            Ok(_) => {
                error = Error::NotExecutable(format!(
                    "command {name:?} is not an executable file; use chmod +x in the Dockerfile"
                ));
            }
            Err(_) => {}
        }
    }
    Err(error)
}

fn script_interpreter(header: &[u8]) -> Option<&[u8]> {
    let line = header
        .strip_prefix(b"#!")?
        .split(|byte| *byte == b'\n')
        .next()?;
    line.split(|byte| b" \t".contains(byte))
        .find(|word| !word.is_empty())
}

/// The dynamic loader of a 64-bit little-endian program; see elf(5) for the offsets.
fn elf_interpreter(header: &[u8]) -> Option<&[u8]> {
    header.strip_prefix(b"\x7fELF\x02\x01")?;
    let from_offset = |field: &[u8]| {
        let offset = u64::from_le_bytes(*field.first_chunk()?);
        header.get(usize::try_from(offset).ok()?..)
    };
    let count = u16::from_le_bytes(*header.get(56..)?.first_chunk()?);
    let segment = from_offset(&header[32..])?
        .chunks_exact(size_of::<libc::Elf64_Phdr>())
        .take(count.into())
        .find(|segment| segment.starts_with(&libc::PT_INTERP.to_le_bytes()))?;
    let name = std::ffi::CStr::from_bytes_until_nul(from_offset(&segment[8..])?);
    Some(name.ok()?.to_bytes())
}
