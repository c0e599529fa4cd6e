//! Image archives.

use std::{fs, io};

use fleet_images::{Error, ImageConfig, archive::Archive, host_architecture, layer};
use serde_json::{Value, json};

use crate::harness::{Scratch, assert_invalid, digest, file, symlink};

const BUILD: &str = r#"
    b() { buildah --root "$PWD/root" --runroot "$PWD/run" --storage-driver vfs "$@"; }
    c=$(b from scratch); m=$(b mount $c)
    mkdir -p $m/d/sub $m/link; touch $m/d/sub/old $m/link/old $m/gone $m/su
    chown 7:8 $m/su; chmod 4755 $m/su; ln $m/su $m/su2
    b commit -q $c base
    c=$(b from --pull-never localhost/base); m=$(b mount $c)
    rm -r $m/d $m/gone $m/link; mkdir $m/d; touch $m/d/é $m/d/old; ln -s d $m/link
    b config --port 80 --healthcheck 'CMD-SHELL true' $c
    b commit -q --format docker $c docker-archive:docker.tar:example.test/app:v1
    skopeo copy -q docker-archive:docker.tar oci:layout:v1
    skopeo copy -q --dest-compress-format zstd docker-archive:docker.tar oci-archive:oci.tar:v1
    gzip -k docker.tar; ln -s $m expected
"#;

#[test]
fn archives_of_buildah_and_skopeo_give_the_tree_that_was_built() {
    let Some(scratch) = Scratch::privileged(&["buildah", "skopeo"]) else {
        return;
    };
    scratch.sh(BUILD);
    let list = "find * -printf '%p %M %U:%G %l\\n' -type f -printf '%p %n\\n' | sort";
    let expected = scratch.sh(&format!("cd expected; {list}"));
    for name in ["docker.tar", "docker.tar.gz", "layout", "oci.tar"] {
        let archive = Archive::open(&scratch.path(name)).unwrap();
        assert!(archive.name().unwrap().ends_with("v1"));
        assert_eq!(archive.config().exposed_ports, [80]);
        if name.starts_with("docker") {
            let check = archive.config().healthcheck.as_ref().unwrap();
            assert_eq!(check.argv, ["/bin/sh", "-c", "true"]);
        }
        for (index, id) in archive.config().layers.iter().enumerate() {
            let mut blob = Vec::new();
            archive.encode_layer(id, &mut blob).unwrap();
            layer::unpack(&blob[..], id, &scratch.path(&format!("{name}{index}"))).unwrap();
        }
        assert_eq!(
            scratch.in_overlay(&format!("{name}1:{name}0"), list),
            expected
        );
    }
}

fn open(entries: &[Vec<u8>]) -> Result<Archive, Error> {
    let scratch = Scratch::new();
    fs::write(scratch.path("image"), entries.concat()).unwrap();
    Archive::open(&scratch.path("image"))
}

/// The configuration of an image with one empty layer.
fn config(architecture: &str) -> String {
    let config = ImageConfig {
        architecture: architecture.into(),
        layers: vec![digest("")],
        ..ImageConfig::default()
    };
    config.to_json()
}

fn docker(layers: &[&str]) -> Vec<u8> {
    let manifest = json!([{"Config": "c.json", "RepoTags": null, "Layers": layers}]);
    [
        file("c.json", config("amd64")),
        file("manifest.json", manifest.to_string()),
    ]
    .concat()
}

/// An OCI layout with a nested index, which also lists a platform that was not saved.
fn oci(architectures: &[&str]) -> Vec<u8> {
    let mut tar = Vec::new();
    let mut add = |blob: String| -> Value {
        tar.extend(file(&format!("./blobs/sha256/{}", digest(&blob)), &blob));
        json!({"digest": format!("sha256:{}", digest(blob))})
    };
    let mut manifests = vec![json!({"digest": format!("sha256:{}", digest("absent"))})];
    for architecture in architectures {
        let manifest = json!({"config": add(config(architecture)), "layers": [add(String::new())]});
        manifests.push(add(manifest.to_string()));
    }
    let index = add(json!({"manifests": manifests}).to_string());
    [
        tar,
        file("index.json", json!({"manifests": [index]}).to_string()),
    ]
    .concat()
}

#[test]
fn the_platform_of_this_machine_is_preferred() {
    let host = host_architecture();
    for (offered, expected) in [
        (["mips", host, "unknown"], host),
        (["unknown", "mips", "mips"], "mips"),
    ] {
        assert_eq!(
            open(&[oci(&offered)]).unwrap().raw_config(),
            config(expected).as_bytes()
        );
    }
}

#[test]
fn a_symlinked_layer_is_read_and_verified() {
    let encode = |content| {
        let tar = [
            symlink("b/l", "../a/l"),
            file("a/l", content),
            docker(&["b/l"]),
        ];
        open(&tar).unwrap().encode_layer(&digest(""), io::sink())
    };
    encode("").unwrap();
    assert_invalid(encode("changed"), "corrupt");
}

#[test]
fn broken_archives_are_refused_when_opened() {
    let config_file = format!("blobs/sha256/{}", digest(config("mips")));
    for (tar, text) in [
        (vec![b"FROM scratch\n".to_vec()], "not a tar"),
        (vec![file("bin/sh", "")], "docker export"),
        (
            vec![file("manifest.json", "{")],
            "\"manifest.json\" is invalid",
        ),
        (vec![file("index.json", vec![b' '; 9 << 20])], "8 MiB"),
        (vec![docker(&["l"])], "\"l\" is missing"),
        (vec![docker(&["l"]), symlink("l", "l")], "\"l\" is missing"),
        (vec![docker(&["../l"])], "outside the root"),
        (vec![docker(&[])], "lists 0 layers"),
        (
            vec![docker(&["l"]), file("l", "abc")[..513].to_vec()],
            "truncated",
        ),
        (vec![oci(&[])], "no image"),
        (vec![oci(&["mips", "sparc"])], "linux/sparc); save only one"),
        (vec![oci(&["mips"; 300])], "256 manifests"),
        (
            vec![oci(&["mips"]), file(&config_file, config("sparc"))],
            "corrupt",
        ),
    ] {
        assert_invalid(open(&tar), text);
    }
}
