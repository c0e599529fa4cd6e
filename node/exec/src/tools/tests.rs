//! The stream of records in which `fleet cp` copies files. An `END` record closes the current file
//! or directory. The name in the first record is ignored.

use std::{
    ffi::OsStr,
    fs::{self, File, Permissions},
    io::Write as _,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{MetadataExt as _, PermissionsExt as _, symlink},
        net::UnixListener,
    },
    time::{Duration, UNIX_EPOCH},
};

use fleet_proto::v1::{CopyRecord, SessionMarker, copy_record::Kind};
use tempfile::tempdir;

use super::*;

const DIRECTORY: Kind = Kind::Directory(SessionMarker {});
const FILE: Kind = Kind::File(SessionMarker {});
const END: (&str, Kind) = ("", Kind::End(SessionMarker {}));

fn stream(records: &[(&str, Kind)]) -> Vec<u8> {
    let mut stream = Vec::new();
    for (name, kind) in records {
        let record = CopyRecord {
            size_bytes: 0,
            name: name.as_bytes().to_vec().into(),
            mode: 0o6700,
            modified_unix_seconds: i64::MAX,
            kind: Some(kind.clone()),
        };
        record::write(&mut stream, &record).unwrap();
    }
    stream
}

fn one_file() -> Vec<u8> {
    stream(&[("ignored", FILE), ("", Kind::Data("new".into())), END])
}

fn entries(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

#[test]
fn a_tree_keeps_its_data_links_modes_and_times() {
    let (from, to) = (tempdir().unwrap(), tempdir().unwrap());
    let name = Path::new(OsStr::from_bytes(b"a/-\xff\n x"));
    let data: Vec<u8> = (0..=250).cycle().take(200_000).collect();
    fs::create_dir_all(from.path().join("a/empty")).unwrap();
    let mut file = File::create(from.path().join(name)).unwrap();
    file.write_all(&data).unwrap();
    file.set_permissions(Permissions::from_mode(0o500)).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(7))
        .unwrap();
    symlink("../missing", from.path().join("link")).unwrap();
    UnixListener::bind(from.path().join("socket")).unwrap();

    let (mut stream, mut warnings) = (Vec::new(), String::new());
    let packed = pack(from.path(), &mut stream, &mut |text| warnings += text).unwrap();
    assert_eq!((packed.files, packed.bytes), (1, 200_000));
    assert!(warnings.ends_with("/socket: a socket, pipe or device"));
    // The second round overwrites the existing entries.
    for _ in 0..2 {
        assert_eq!(unpack(&stream[..], to.path(), ".").unwrap(), packed);
    }
    assert_eq!(fs::read(to.path().join(name)).unwrap(), data);
    let metadata = fs::metadata(to.path().join(name)).unwrap();
    assert_eq!((metadata.mode() & 0o7777, metadata.mtime()), (0o500, 7));
    let link = fs::read_link(to.path().join("link")).unwrap();
    assert_eq!(link, Path::new("../missing"));
    assert_eq!(entries(&to.path().join("a/empty")), 0);
}

#[test]
fn the_destination_is_interpreted_as_by_cp() {
    let to = tempdir().unwrap();
    symlink("target", to.path().join("link")).unwrap();
    fs::write(to.path().join("target"), "old").unwrap();
    for (destination, expected) in [("", "name"), ("other", "other"), ("link", "target")] {
        unpack(&one_file()[..], &to.path().join(destination), "name").unwrap();
        let created = to.path().join(expected);
        assert_eq!(fs::read(&created).unwrap(), b"new");
        assert_eq!(fs::metadata(created).unwrap().mode() & 0o7777, 0o700);
    }
    for destination in ["missing/", "missing/.", "missing/file"] {
        let error = unpack(&one_file()[..], &to.path().join(destination), "name").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}

#[test]
fn a_truncated_stream_keeps_the_previous_file() {
    let to = tempdir().unwrap();
    fs::write(to.path().join("name"), "old").unwrap();
    let stream = one_file();
    for length in 0..stream.len() {
        let error = unpack(&stream[..length], to.path(), "name").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(fs::read(to.path().join("name")).unwrap(), b"old");
        assert_eq!(entries(to.path()), 1);
    }
}

#[test]
fn nothing_is_written_outside_the_destination() {
    let root = tempdir().unwrap();
    let absolute = root.path().join("x");
    let link = |target: &'static str| ("link", Kind::Link(target.into()));
    for (records, accepted) in [
        (vec![("../x", FILE), END], false),
        (vec![(absolute.to_str().unwrap(), FILE), END], false),
        (vec![("..", DIRECTORY), ("x", FILE), END, END], false),
        (
            vec![link(".."), ("link", DIRECTORY), ("x", FILE), END, END],
            false,
        ),
        (vec![link("../x"), ("link", FILE), END], true),
        // Nested too deeply.
        (
            [vec![("d", DIRECTORY); 128], vec![END; 128]].concat(),
            false,
        ),
    ] {
        let stream = stream(&[vec![("x", DIRECTORY)], records.clone(), vec![END]].concat());
        let result = unpack(&stream[..], root.path(), "copy");
        assert_eq!(result.is_ok(), accepted, "{records:?}: {result:?}");
        assert_eq!(entries(root.path()), 1, "{records:?}");
    }
    for stream in [stream(&[link("..")]), vec![0xff; 4]] {
        let error = unpack(&stream[..], root.path(), "other").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}

#[test]
#[cfg(feature = "node")]
fn a_volume_is_listed_without_its_data_and_no_path_leads_out_of_it() -> io::Result<()> {
    let outside = tempdir()?;
    let (root, secret) = (outside.path().join("data"), outside.path().join("secret"));
    fs::create_dir_all(root.join("uploads"))?;
    fs::write(&secret, "password")?;
    fs::write(root.join("uploads/photo"), vec![1; 100_000])?;
    symlink(&secret, root.join("link"))?;
    for path in ["link".as_ref(), "../secret".as_ref(), secret.as_path()] {
        assert_eq!(
            open_in(&root, path).err().map(|it| it.kind()),
            Some(io::ErrorKind::NotFound)
        );
    }

    let (top, mut records, mut found) = (Path::new(""), Vec::new(), Vec::new());
    pack_open(open_in(&root, top)?, top, false, &mut records, &mut |_| {})?;
    list(&records[..], top, |path, it| {
        found.push((path.to_owned(), it.size_bytes))
    })?;
    found.sort();
    assert_eq!(found[1..], [("uploads/photo".into(), 100_000)]);
    assert!(records.len() < 1_000 && list(&records[..records.len() - 1], top, |_, _| {}).is_err());
    Ok(())
}
