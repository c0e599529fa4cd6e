//! Dockerfiles that need Docker, because buildah cannot build them.

use crate::harness::{Node, assert_error};

#[test]
fn copy_with_a_symbolic_chmod_requires_docker_with_buildx() {
    let Some(mut node) = Node::new() else { return };
    let text = "FROM scratch\nCOPY --chmod=755 sh /\nCOPY --chmod=+x sh /\n";
    // A fake `docker`. `version` always succeeds and `build` always fails. Other commands succeed
    // once `bin/docker-buildx` exists.
    node.sh(r"printf '#!/bin/sh\necho Docker 27.0.0; test $1 = version -o -e $0-buildx -a $1 != build' >bin/docker
        chmod +x bin/docker");
    assert_error(node.build(text), &["line 3", "octal"]);
    node.write("bin/docker-buildx", "");
    assert_error(node.build(text), &["line 3", "not confined"]);
    node.spec.confinement.allow_privileged = true;
    node.build(text).unwrap_err();
    assert!(node.log().contains("Building with Docker 27"));
}
