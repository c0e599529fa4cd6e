//! The content of artefacts, and the problems that are reported before the upload.
//!
//! A context is the build context of a service. `Project::script` returns the responses and the
//! recorded requests of the fake cluster.

use fleet_client::Exit;
use fleet_proto::v1::BuildProblem;
use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::project::Project;

/// The working directory and a commit, which are packed by the same rules.
const SOURCES: [&str; 2] = [".", "HEAD"];
const MANIFEST: (&str, &str) = ("fleet.yml", "services: {web: {port: 80}}");

#[tokio::test]
async fn no_ignore_rule_excludes_the_manifest_or_the_dockerfile() {
    let project = Project::new(&[
        MANIFEST,
        (".dockerignore", "\u{feff}**\r\n!src/app\r\n"),
        (".gitattributes", "Dockerfile export-ignore"),
        ("Dockerfile", ""),
        ("src/app", ""),
        ("src/key", ""),
    ])
    .await;
    let expected = ".dockerignore Dockerfile fleet.yml src/app";
    for source in SOURCES {
        assert_eq!(project.packed_paths(source).await, expected);
    }
    project
        .repository
        .git(&["rm", "--cached", "Dockerfile", "fleet.yml"]);
    project.repository.write(&[(".gitignore", "*")]);
    assert_eq!(project.packed_paths(".").await, expected);
}

#[tokio::test]
async fn each_context_has_its_own_ignore_file() {
    let manifest = "\u{feff}services:
  web: &web {build: ./web/, scale: {1: 2}}
  job: {<<: *web}
  api: {build: {context: api, manifest: ../Dockerfile.api}}
  db: {image: db}
  lost: {build: nowhere}
";
    let project = Project::new(&[
        ("convox.yml", manifest),
        (".dockerignore", "*"),
        ("Dockerfile", ""),
        ("Dockerfile.api", ""),
        ("Dockerfile.api.dockerignore", ".*"),
        ("api/.dockerignore", "app"),
        ("api/.env", ""),
        ("api/app", ""),
        ("web/.dockerignore", ".env\nlog/*"),
        ("web/.env", ""),
        ("web/Dockerfile", ""),
        ("web/app", ""),
        ("web/log/old", ""),
    ])
    .await;
    for source in SOURCES {
        assert_eq!(
            project.packed_paths(source).await,
            "Dockerfile.api Dockerfile.api.dockerignore api/app convox.yml \
             web/.dockerignore web/Dockerfile web/app web/log"
        );
    }
    project.repository.git(&["archive", "-o", "a.tgz", "HEAD"]);
    project
        .create_release("a.tgz")
        .await
        .expect(Exit::Done, &[]);
    assert_eq!(project.script().check_requests.len(), 3);
    for check in &project.script().check_requests {
        assert_eq!(
            (&*check.manifest_path, &*check.manifest),
            ("convox.yml", manifest.trim_start_matches('\u{feff}'))
        );
        assert_eq!(check.files, ["Dockerfile.api", "web/Dockerfile"]);
        assert_eq!(check.directories, ["api", "web"]);
    }
}

#[tokio::test]
async fn a_context_without_an_ignore_file_has_the_root_rules() {
    let project = Project::new(&[
        ("fleet.yml", "services: {web: {build: web}}"),
        (".dockerignore", "**/.env"),
        ("web/.env", ""),
        ("web/Dockerfile", ""),
    ])
    .await;
    for source in SOURCES {
        assert_eq!(
            project.packed_paths(source).await,
            ".dockerignore fleet.yml web/Dockerfile"
        );
    }
}

/// Such an app must be packed to the same bytes as in earlier versions, because only an upload with
/// the same digest replaces a lost artefact.
#[tokio::test]
async fn an_app_without_a_dockerfile_keeps_its_digest() {
    let project = Project::new(&[
        ("fleet.yml", "services: {a: {build: web}, b: {build: link}}"),
        (".dockerignore", "log/*"),
        ("log/old", ""),
        ("web/.dockerignore", "app"),
        ("web/app", ""),
    ])
    .await;
    let repository = &project.repository;
    repository.link("link", "web");
    repository.commit();
    assert_eq!(
        project.packed_paths(".").await,
        ".dockerignore fleet.yml link web/.dockerignore web/app"
    );
    project.packed_paths("HEAD").await;
    let archive = repository.git(&["archive", "HEAD"]);
    assert_eq!(project.script().blobs[1].1, archive.as_bytes());
    assert_eq!(
        project.script().check_requests[1].directories,
        ["link", "web"]
    );
}

#[tokio::test]
async fn a_file_is_packed_if_any_service_needs_it() {
    let project = Project::new(&[
        (
            "fleet.yml",
            "services: {a: {}, b: {build: {manifest: none}}}",
        ),
        (".dockerignore", ".*\nfor-a"),
        ("Dockerfile", ""),
        ("Dockerfile.dockerignore", ".*\nfor-b"),
        (".env", ""),
        ("for-a", ""),
        ("for-b", ""),
    ])
    .await;
    assert_eq!(
        project.packed_paths(".").await,
        "Dockerfile Dockerfile.dockerignore fleet.yml for-a for-b"
    );
}

#[tokio::test]
async fn linked_manifests_dockerfiles_and_contexts_are_followed() {
    let manifest = "services: {web: {build: web}}";
    let project = Project::new(&[
        (".gitignore", ".env"),
        ("common/app.yml", manifest),
        ("common/Dockerfile", "FROM scratch"),
        ("code/app", "code"),
        ("code/.env", ""),
        ("shop/v1/page", ""),
    ])
    .await;
    let repository = &project.repository;
    repository.link("shop/fleet.yml", "../common/app.yml");
    repository.link("shop/web", "../code");
    repository.link("shop/latest", "v1");
    repository.link("code/Dockerfile", "../common/Dockerfile");
    repository.link("current", "shop");
    repository.commit();
    let expected = [
        ("fleet.yml", manifest),
        ("latest", "-> v1"),
        ("v1/page", ""),
        ("web/Dockerfile", "FROM scratch"),
        ("web/app", "code"),
    ]
    .map(|(path, text)| (path.to_owned(), text.to_owned()));
    for source in [".", "HEAD", "../current"] {
        project
            .create_release_in("shop", source)
            .await
            .expect(Exit::Done, &[]);
        assert_eq!(
            project.uploaded_files(),
            expected.clone().into(),
            "{source}"
        );
    }
    repository.link("shop/v1/index", repository.path().join("shop/v1/page"));
    project.packed_paths("./shop").await;
    assert_eq!(project.uploaded_files()["v1/index"], "-> ./page");
}

#[tokio::test]
async fn all_problems_are_reported_before_the_upload() {
    let project = Project::new(&[MANIFEST, ("Dockerfile", ""), (".dockerignore", "unused")]).await;
    for (path, target) in [
        ("py", "/bin/sh"),
        ("up", "../x"),
        ("odd", "a/../b"),
        ("unused", "/"),
    ] {
        project.repository.link(path, target);
    }
    project.repository.commit();
    project.script().check_response.problems = vec![BuildProblem {
        message: "no builder".to_owned(),
        hint: "install one".to_owned(),
        ..BuildProblem::default()
    }];
    let expected = [
        "found 4 problems",
        "- no builder\n    hint: install one",
        "py is a link to /bin/sh, which is outside the source\n    hint: add it to .dockerignore",
        "up is a link",
        "odd is a link",
    ];
    for source in SOURCES {
        project
            .create_release(source)
            .await
            .expect(Exit::Usage, &expected);
    }
    let sparse = std::fs::File::create(project.repository.path().join("dump")).unwrap();
    sparse.set_len(3 << 30).unwrap();
    project.repository.write(&[(&("d/".repeat(64) + "f"), "")]);
    project
        .create_release(".")
        .await
        .expect(Exit::Usage, &["the largest part is dump", "64 levels"]);
    assert!(project.script().upload_offsets.is_empty());
}

#[tokio::test]
async fn a_missing_manifest_has_a_hint() {
    for (file, hint) in [
        ("app/fleet.yaml", "found fleet.yaml"),
        ("app/Convox.yml", "found Convox.yml"),
        ("fleet.yml", "../fleet.yml"),
        ("app/shop/convox.yml", "shop/convox.yml"),
        ("app/fleet.yml/x", "not a regular file"),
    ] {
        let project = Project::new(&[(file, ""), ("app/main", "")]).await;
        for source in SOURCES {
            project
                .create_release_in("app", source)
                .await
                .expect(Exit::Usage, &[hint]);
        }
        assert!(project.script().upload_offsets.is_empty());
    }
}

#[tokio::test]
async fn another_manifest_replaces_the_default() {
    let project = Project::new(&[MANIFEST, ("convox.yml", "a: 1"), ("ci/qa.yml", "b: [")]).await;
    for source in SOURCES {
        project
            .packed_paths(&format!("{source} --manifest ./ci/qa.yml"))
            .await;
        assert_eq!(project.uploaded_files()["fleet.yml"], "b: [");
        assert_eq!(project.script().builds.last().unwrap().manifest_path, "");
        let paths = project
            .packed_paths(&format!("{source} --manifest convox.yml"))
            .await;
        assert_eq!(paths, "ci/qa.yml convox.yml");
        let missing = project
            .create_release(&format!("{source} --manifest x.yml"))
            .await;
        missing.expect(Exit::Usage, &["no x.yml in"]);
    }
}

#[tokio::test]
async fn sockets_and_pipes_are_skipped_with_a_note() {
    let project = Project::new(&[MANIFEST]).await;
    for (name, kind) in [("pipe", FileType::Fifo), ("sock", FileType::Socket)] {
        mknodat(
            CWD,
            project.repository.path().join(name),
            kind,
            Mode::RUSR,
            0,
        )
        .unwrap();
    }
    let note = "skipped sockets, pipes and devices: pipe, sock";
    assert_eq!(project.packed_paths(".").await, "fleet.yml");
    project
        .create_release(".")
        .await
        .expect(Exit::Done, &[note]);
    let outcome = project.create_release(". -o json").await;
    assert_eq!(outcome.json()["notices"][0], note);
    assert_eq!(outcome.errors, "");
}

#[tokio::test]
async fn missing_content_is_named_in_warnings() {
    let project = Project::new(&[
        MANIFEST,
        (
            "photo.jpg",
            "version https://git-lfs.github.com/spec/v1\nsize 9\n",
        ),
        ("Dockerfile", "copy target/*.jar /\nCOPY --from=a dist /"),
        (".gitignore", "target\ndist"),
        ("target/a.jar", ""),
        ("dist/a", ""),
    ])
    .await;
    let repository = &project.repository;
    let submodule = format!("160000,{},theme", repository.head());
    repository.git(&["update-index", "--add", "--cacheinfo", &submodule]);
    repository.git(&["commit", "-qm", "submodule"]);
    for source in SOURCES {
        project
            .create_release(source)
            .await
            .expect(Exit::Done, &[": theme;", ": photo.jpg;"]);
    }
    repository.write(&[("theme/a.css", "")]);
    let outcome = project.create_release(".").await;
    outcome.expect(Exit::Done, &["the build uses target,"]);
    assert_eq!(outcome.errors.matches("warning:").count(), 2, "{outcome:?}");
}

#[tokio::test]
async fn a_tag_that_hides_a_branch_is_reported() {
    let project = Project::new(&[MANIFEST]).await;
    let tagged = project.repository.head();
    project.repository.git(&["tag", "main"]);
    project.repository.commit();
    for word in ["main", "main~0"] {
        let expected = ["main is ambiguous: using the tag", "heads/main"];
        project
            .create_release(word)
            .await
            .expect(Exit::Done, &expected);
    }
    assert!(
        !project
            .create_release("heads/main")
            .await
            .errors
            .contains("warning")
    );
    assert_eq!(project.script().builds[0].commit, tagged);
    assert_eq!(project.script().builds[2].commit, project.repository.head());
}

#[tokio::test]
async fn equal_content_is_one_artefact_and_keeps_the_executable_bit() {
    let project = Project::new(&[MANIFEST, ("Dockerfile", ""), ("run", "")]).await;
    let repository = &project.repository;
    repository.git(&["update-index", "--chmod=+x", "run"]);
    repository.git(&["commit", "-qm", "executable"]);
    repository.git(&["clone", "-q", ".", "a"]);
    repository.git(&["clone", "-q", ".", "b"]);
    repository.git(&["clone", "-q", "--bare", ".", "bare"]);
    for (directory, source) in [("a", "."), ("b", "."), ("a", "HEAD"), ("bare", "HEAD")] {
        project
            .create_release_in(directory, source)
            .await
            .expect(Exit::Done, &[]);
    }
    assert_eq!(
        project.script().blobs.len(),
        2,
        "one artefact for the directories and one for the commit, whose files have the commit time"
    );
    for (_, bytes) in &project.script().blobs {
        let mut tar = tar::Archive::new(bytes.as_slice());
        let modes = tar
            .entries()
            .unwrap()
            .map(|e| e.unwrap().header().mode().unwrap());
        assert_eq!(modes.collect::<Vec<_>>(), [0o644, 0o644, 0o755]);
    }
}

#[tokio::test]
async fn only_deploy_requests_the_checks_of_a_promotion() {
    let project = Project::new(&[("fleet.yml", "services: {}")]).await;
    project.script().check_response.problems = vec![BuildProblem {
        message: "SECRET is not set".to_owned(),
        refusal: "MISSING_VARIABLES".to_owned(),
        ..BuildProblem::default()
    }];
    for (words, deploy) in [
        ("deploy", true),
        ("build", false),
        ("release create .", false),
    ] {
        let outcome = project.command(words).run().await;
        outcome.expect(Exit::Refused, &["SECRET is not set"]);
        assert_eq!(
            project.script().check_requests.pop().unwrap().deploy,
            deploy
        );
    }
    assert!(project.script().upload_offsets.is_empty());
}
