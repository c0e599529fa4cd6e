//! Dockerfiles that older versions of buildah treat differently from BuildKit.

use fleet_images::ImageConfig;

use crate::harness::{BASE, Node, assert_error};

#[test]
fn writes_to_a_volume_are_kept() {
    let Some(mut node) = Node::new() else { return };
    node.spec.target = Some("second".into());
    let built = node.build(
        "FROM scratch AS first\nCOPY sh /bin/sh\nVOLUME /data\nRUN mkdir -p /data; echo a >/data/a\n\
         FROM first AS second\nRUN cp /data/a /data/b\nFROM scratch\n",
    );
    let built = built.unwrap();
    node.store(&built);
    assert_eq!(node.sh("cat layers/*/data/b"), "a");
    assert_eq!(
        ImageConfig::parse(&built.config).unwrap().volumes,
        ["/data"]
    );
    assert!(!node.log().contains("warning:"));
}

#[test]
fn writes_to_a_volume_of_the_base_image_are_not_lost_silently() {
    let Some(mut node) = Node::new() else { return };
    node.build(&format!("{BASE}VOLUME /data\n")).unwrap();
    let base = node.sh("grep -om1 'localhost/fleet-build:.*' log");
    let built = node.build(&format!(
        "FROM {base}\nRUN mkdir -p /data; touch /data/new\n"
    ));
    node.store(&built.unwrap());
    let lost = node.sh("find layers -name new").is_empty();
    assert_eq!(node.log().contains("RUN writes to /data"), lost);
}

#[test]
fn cache_mounts_accept_all_sharing_modes() {
    let Some(mut node) = Node::new() else { return };
    let steps = ["locked", "locked", "private"].map(|mode| {
        let mount = format!("--mount=type=cache,sharing={mode}");
        format!("RUN {mount},target=/a {mount},target=/b true\n")
    });
    node.build(&format!("{BASE}{}", steps.concat())).unwrap();
}

#[test]
fn mount_targets_keep_their_content() {
    let Some(mut node) = Node::new() else { return };
    node.write("context/file", "context");
    node.spec.secrets.insert("S".into(), "s3cr3t".into());
    node.build(&format!(
        "{BASE}WORKDIR /app\nRUN mkdir -p /tmp; echo image | tee file /tmp/file\n\
         RUN --mount=type=tmpfs,target=/tmp --mount=source=file,target=file grep context file && touch /tmp/new\n\
         RUN --mount=target=. grep context file\n\
         USER 1000\nRUN --mount=type=secret,id=S,uid=1000,target=file grep s3cr3t file\n\
         RUN grep image file && grep image /tmp/file && test ! -e /tmp/new\n"
    ))
    .unwrap();
    assert_eq!(node.sh("find cache -name .fleet"), "");
}

#[test]
fn an_argument_selects_a_stage() {
    let Some(mut node) = Node::new() else { return };
    node.build("ARG E=prod\nFROM scratch AS base-prod\nCOPY sh /\nFROM base-${E}\nENV A=b\n")
        .unwrap();
}

#[test]
fn stage_names_ignore_case() {
    let Some(mut node) = Node::new() else { return };
    node.spec.target = Some("last".into());
    node.build(
        "FROM scratch AS Builder\nCOPY sh /bin/sh\nFROM builder AS Last\nCOPY --from=builder /bin/sh /a\n\
         RUN --mount=from=BUILDER,target=/b cmp /a /b/bin/sh\n",
    )
    .unwrap();
}

#[test]
fn copy_with_a_symbolic_chmod_requires_docker_with_buildx() {
    let Some(mut node) = Node::new() else { return };
    let text = "FROM scratch\nCOPY --chmod=755 sh /\nCOPY --chmod=+x sh /\n";
    // A fake `docker`. `version` always succeeds and `build` always fails. Other commands succeed
    // once `bin/docker-buildx` exists.
    node.sh(r"mkdir bin
        printf '#!/bin/sh\necho Docker 27.0.0; test $1 = version -o -e $0-buildx -a $1 != build' >bin/docker
        chmod +x bin/docker");
    assert_error(node.build(text), &["line 3", "octal"]);
    node.write("bin/docker-buildx", "");
    node.build(text).unwrap_err();
    assert!(node.log().contains("Building with Docker 27"));
}
