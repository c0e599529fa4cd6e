//! Backup files, which this machine can encrypt with age.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::{iter, path::Path};

use age::{stream::StreamWriter, x25519};

use super::bucket_access;
use crate::failure::{Failure, Result};
use crate::session::Session;

const AGE_HEADER: &[u8] = b"age-encryption.org/";

pub(super) enum Writer {
    Plain(File),
    Encrypted(Box<StreamWriter<File>>),
}

impl Writer {
    pub(super) fn new(file: File, key: Option<&x25519::Identity>) -> io::Result<Self> {
        let Some(recipient) = key.map(x25519::Identity::to_public) else {
            return Ok(Self::Plain(file));
        };
        let encryptor = age::Encryptor::with_recipients(iter::once(&recipient as _))
            .map_err(io::Error::other)?;
        Ok(Self::Encrypted(encryptor.wrap_output(file)?.into()))
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(file) => file.write_all(bytes),
            Self::Encrypted(stream) => stream.write_all(bytes),
        }
    }

    pub(super) fn finish(self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Encrypted(stream) => stream.finish().map(drop),
        }
    }
}

/// Encrypting takes the secret key too, which proves that the user can read the backup.
pub(super) fn key(session: &mut Session, file: Option<&Path>) -> Result<x25519::Identity> {
    let text = bucket_access::secret(session, &bucket_access::RECOVERY_KEY, file)?;
    text.lines()
        .find_map(|line| line.trim().to_ascii_uppercase().parse().ok())
        .ok_or_else(|| {
            Failure::invalid("the recovery key is incomplete or mistyped")
                .hint("it begins with AGE-SECRET-KEY-1; age-keygen makes a new one")
        })
}

/// Asks for the key only if the file is encrypted.
pub(super) fn reader(
    session: &mut Session,
    file: File,
    key_file: Option<&Path>,
) -> Result<Box<dyn Read + Send>> {
    let mut file = BufReader::new(file);
    if !file
        .fill_buf()
        .is_ok_and(|start| start.starts_with(AGE_HEADER))
    {
        return Ok(Box::new(file));
    }
    let key = key(session, key_file)?;
    match age::Decryptor::new_buffered(file).and_then(|it| it.decrypt(iter::once(&key as _))) {
        Ok(plain) => Ok(Box::new(plain)),
        Err(error) => Err(
            Failure::failed(format!("cannot decrypt the backup: {error}"))
                .hint("use the recovery key that it was written with"),
        ),
    }
}
