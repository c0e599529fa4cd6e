//! Lists the files below `pages/`, so that they become part of the program.

use std::{
    env, fs,
    hash::{DefaultHasher, Hasher as _},
    io,
    path::{Path, PathBuf},
};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=pages");
    let mut rows = Vec::new();
    collect(Path::new("pages"), &mut rows)?;
    rows.sort();
    let list = PathBuf::from(env::var("OUT_DIR")?).join("files.rs");
    Ok(fs::write(list, format!("&[{}]", rows.join(",")))?)
}

fn collect(directory: &Path, rows: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let relative = &entry?.path();
        if relative.is_dir() {
            collect(relative, rows)?;
            continue;
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(&fs::read(relative)?);
        let tag = format!("W/\"{:x}\"", hasher.finish());
        let path = Path::new("/").join(relative);
        rows.push(format!(
            "({path:?}, {tag:?}, include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?})))"
        ));
    }
    Ok(())
}
