//! Finds the versions of the database servers that are installed on this node as OS packages. The
//! paths are those of Debian and Ubuntu, which fleet's scripts for running these servers use too.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use fleet_model::data::resource::engine::Engine;

/// Returns the installed versions, separated by commas, which the node reports under
/// [`Engine::packages_capability`]. The error tells the user what to install, or that the engine
/// needs an image.
pub(super) fn versions(engine: Engine) -> Result<String, String> {
    let (found, packages) = match engine {
        Engine::Postgres => (postgres("plpgsql"), "postgresql and libnss-wrapper"),
        Engine::Postgis => (postgres("postgis"), "postgresql-postgis and libnss-wrapper"),
        Engine::Mariadb => (
            version("/usr/sbin/mariadbd").filter(|_| Path::new("/usr/bin/mariadb-dump").exists()),
            "mariadb-server",
        ),
        Engine::Redis => (version("/usr/bin/redis-server"), "redis-server"),
        Engine::Valkey => (version("/usr/bin/valkey-server"), "valkey-server"),
        Engine::Memcached => (version("/usr/bin/memcached"), "memcached"),
        Engine::Mysql => return Err("MySQL runs only from an image".to_owned()),
    };
    found.ok_or_else(|| format!("install {packages}"))
}

/// Returns the major versions of PostgreSQL for which `extension` is installed. Returns `None` if
/// there are none, or if libnss-wrapper is missing.
fn postgres(extension: &str) -> Option<String> {
    directories("/usr/lib").find(|path| path.join("libnss_wrapper.so").exists())?;
    let majors = directories("/usr/lib/postgresql").filter_map(|path| {
        let major = path.file_name()?.to_str()?;
        let control = format!("/usr/share/postgresql/{major}/extension/{extension}.control");
        (path.join("bin/postgres").exists() && Path::new(&control).exists())
            .then(|| major.to_owned())
    });
    let mut majors: Vec<_> = majors.collect();
    majors.sort();
    (!majors.is_empty()).then(|| majors.join(", "))
}

fn directories(parent: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn version(program: &str) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    parse_version(&String::from_utf8_lossy(&output.stdout)).map(str::to_owned)
}

fn parse_version(output: &str) -> Option<&str> {
    let mut numbers = output.split(|c: char| !c.is_ascii_digit() && c != '.');
    numbers.find(|number| number.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_found_in_the_output_of_each_server() {
        for (output, version) in [
            (
                "/usr/sbin/mariadbd  Ver 10.11.6-MariaDB-0+deb12u1 for x86_64",
                Some("10.11.6"),
            ),
            (
                "Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0",
                Some("7.0.15"),
            ),
            ("memcached 1.6.18\n", Some("1.6.18")),
            ("", None),
        ] {
            assert_eq!(parse_version(output), version);
        }
    }
}
