//! `--image`, build options, and the images of `builds info`.
//!
//! The server is a fake; `script()` holds its responses and records the requests. Before an upload,
//! the client sends a check request, whose response lists the layers that the cluster lacks.

use fleet_client::Exit;
use fleet_proto::v1::build_options::Image;
use fleet_proto::v1::{BuildImage, ProgressOutcome};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::project::Project;
use crate::transcript::final_line;

const FILES: [(&str, &str); 2] = [("fleet.yml", "services: {web: {}}"), ("web/app", "")];

fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, path, *bytes).unwrap();
    }
    tar.into_inner().unwrap()
}

fn digest(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

/// Returns the output of `docker save` for an image with a base layer and two copies of `top`.
fn docker_archive(top: &[u8]) -> Vec<u8> {
    let base = tar(&[("base", b"")]);
    let ids = [&base, top, top].map(|layer| format!("sha256:{}", digest(layer)));
    let config = json!({
        "architecture": fleet_images::host_architecture(),
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": ids},
    });
    let manifest = json!([{"Config": "c.json", "RepoTags": ["shop:1"], "Layers": ["a", "b", "b"]}]);
    tar(&[
        ("manifest.json", manifest.to_string().as_bytes()),
        ("c.json", config.to_string().as_bytes()),
        ("a", &base),
        ("b", top),
    ])
}

#[tokio::test]
async fn only_the_manifest_and_missing_layers_are_uploaded() {
    let project = Project::new(&FILES).await;
    for version in ["one", "two"] {
        let top = tar(&[(version, b"")]);
        std::fs::write(
            project.repository.path().join("i.tar"),
            docker_archive(&top),
        )
        .unwrap();
        project.script().check_response.missing_layers = vec![digest(&top)];
        project.script().blobs.clear();
        project
            .create_release("--image i.tar")
            .await
            .expect(Exit::Done, &["(1/1)", "Layers: 1 of 2 new"]);
        let script = project.script();
        assert_eq!(script.blobs.len(), 2);
        assert_eq!(script.blobs[0].0, digest(&top));
        assert_eq!(zstd::decode_all(&*script.blobs[0].1).unwrap(), top);
    }
    assert_eq!(
        project.packed_paths("--image i.tar HEAD").await,
        "fleet.yml"
    );
    let builds = &project.script().builds;
    assert_ne!(builds[0].name, builds[1].name);
    assert_eq!(builds[1].name, builds[2].name);
    assert_eq!(builds[0].message, "shop:1");
}

#[tokio::test]
async fn an_image_reference_is_sent_without_layers() {
    let project = Project::new(&FILES).await;
    project.repository.git(&["archive", "-o", "a.tar", "HEAD"]);
    assert_eq!(project.packed_paths("--image web a.tar").await, "fleet.yml");
    project.script().progress_streams = [vec![final_line(ProgressOutcome::Ok, "")]].into();
    project
        .command("build --image web")
        .run()
        .await
        .expect(Exit::Done, &[]);
    let script = project.script();
    assert_eq!(script.blobs.len(), 1);
    assert_ne!(
        script.builds[0].name, script.builds[1].name,
        "a tag can point to another image later, so each build gets a new name"
    );
    let image = script.builds[1].options.clone().unwrap().image;
    assert_eq!(image, Some(Image::Reference("web".to_owned())));
}

#[tokio::test]
async fn bad_options_upload_nothing() {
    let project = Project::new(&FILES).await;
    for (words, exit, text) in [
        (
            "--image gone.tar",
            Exit::NotFound,
            "gone.tar does not exist",
        ),
        ("--image ./web", Exit::Usage, "read the image"),
        ("--image a::b", Exit::Usage, "give a reference"),
        ("--image a --no-cache", Exit::Usage, "cannot be used with"),
        (". --build-arg UNSET", Exit::Usage, "NAME=VALUE"),
        (". --build-arg =1", Exit::Usage, "NAME=VALUE"),
    ] {
        project.create_release(words).await.expect(exit, &[text]);
    }
    assert!(project.script().upload_offsets.is_empty());

    let empty = Project::new(&[]).await;
    let example = "  services:\n    web:\n      port: 3000\n";
    empty
        .create_release("--image a HEAD")
        .await
        .expect(Exit::Usage, &[example]);
}

#[tokio::test]
async fn build_options_are_sent_in_the_check_and_create_requests() {
    let project = Project::new(&FILES).await;
    project.script().progress_streams = [vec![final_line(ProgressOutcome::Ok, "")]].into();
    let line = project
        .command("build --build-args A=0 --build-arg A=1,b=2 --build-arg C --no-cache -e qa");
    line.variable("C", "3").run().await.expect(Exit::Done, &[]);
    let script = project.script();
    let options = script.builds[0].options.as_ref().unwrap();
    assert_eq!(json!(options.args), json!({"A": "1,b=2", "C": "3"}));
    assert!(options.no_cache);
    assert_eq!(script.check_requests[0].options.as_ref(), Some(options));
    assert_eq!(script.check_requests[0].environment, "qa");
}

#[tokio::test]
async fn builds_info_shows_images() {
    let project = Project::new(&[]).await;
    let pending = BuildImage {
        services: vec!["job".to_owned(), "web".to_owned()],
        source: "Dockerfile".to_owned(),
        ..Default::default()
    };
    let built = BuildImage {
        id: "ab".repeat(32),
        architecture: "amd64".to_owned(),
        layers: 3,
        size: 2048,
        ..pending.clone()
    };
    project.script().images = vec![pending, built];
    let output = project.command("builds info B").run().await.output;
    assert_eq!(
        output.split_once("\n\n").unwrap().1,
        "SERVICES  IMAGE         ARCH   LAYERS  SIZE      SOURCE\n\
         job, web  -             -      -       -         Dockerfile\n\
         job, web  abababababab  amd64  3       2.00 KiB  Dockerfile\n"
    );
    let json = project.command("builds info B -o json").run().await.json();
    assert_eq!(json["images"][1]["size"], 2048);
}
