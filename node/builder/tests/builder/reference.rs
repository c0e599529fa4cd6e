//! The rules of Docker's Dockerfile reference, with the results that the reference and BuildKit's
//! source prescribe. The cases are in `reference/`, in this format:
//!
//! | Line | Meaning |
//! |---|---|
//! | `== RULE` | starts a case, with an empty context |
//! | `\| TEXT` | a line of the Dockerfile; `<CR>`, `<BOM>` and `<LONG>` (70,000 bytes) are replaced |
//! | `context SCRIPT` | runs in the context |
//! | `arg NAME=VALUE`, `secret NAME=VALUE`, `target STAGE` | an option of the build |
//! | `refused VERSION TEXT` | a buildah before `VERSION` must fail with `TEXT` |
//! | `$ SCRIPT => OUTPUT` | runs in the image's root; white space in the output becomes one space |
//! | `/POINTER JSON` | a value in the image's `config` |
//! | `error TEXT` | the build fails, as with Docker |
//! | `cached`, `not cached` | whether the cache provided all layers |
//!
//! The last four kinds are checks. A check after a change starts a build.

use std::fs::{self, File};
use std::process::Command;

use fleet_builder::BuiltImage;
use fleet_images::ImageConfig;
use serde_json::{Value, json};

use crate::harness::Node;
use crate::registry::{Image, response};

#[test]
#[ignore = "long"]
fn format() {
    run_cases("format");
}

#[test]
#[ignore = "long"]
fn variables() {
    run_cases("variables");
}

#[test]
#[ignore = "long"]
fn stages() {
    run_cases("stages");
}

#[test]
#[ignore = "long"]
fn run() {
    run_cases("run");
}

#[test]
#[ignore = "long"]
fn copy() {
    run_cases("copy");
}

#[test]
fn context() {
    run_cases("context");
}

#[test]
#[ignore = "long"]
fn configuration() {
    run_cases("configuration");
}

fn run_cases(topic: &str) {
    let Some(mut node) = Node::new() else { return };
    serve_images(&mut node);
    let version = node.sh("PATH=bin:$PATH buildah --version | cut -d' ' -f3");
    let file = format!("tests/builder/reference/{topic}.txt");
    let text = format!("\n{}", fs::read_to_string(file).unwrap());
    let mut failures = Vec::new();
    for case in text.split("\n== ").skip(1) {
        let (rule, lines) = case.split_once('\n').unwrap();
        node.sh("rm -rf context && mkdir context");
        node.spec.args.clear();
        node.spec.secrets.clear();
        node.spec.target = None;
        match run_case(&mut node, &version, lines) {
            Ok(result) => eprintln!("CASE {result}: {rule}"),
            Err(problem) => failures.push(format!("{rule}: {problem}")),
        }
    }
    assert!(
        failures.is_empty(),
        "buildah {version}\n{}",
        failures.join("\n")
    );
}

/// Serves `busybox:1`, `configured:1`, `triggers:1`, and `/file.txt`.
fn serve_images(node: &mut Node) {
    let configured = Image::with_config(&json!({
        "Env": ["PATH=/bin", "VERSION=base"],
        "WorkingDir": "/base",
        "Entrypoint": ["entry"],
        "Cmd": ["cmd"],
        "Labels": {"a": "base", "b": "base"},
        "ExposedPorts": {"53/udp": {}},
        "Volumes": {"/data": {}},
        "Healthcheck": {"Test": ["CMD", "check"]},
    }));
    let triggers = Image::with_config(&json!({
        "OnBuild": ["ARG A=default", "COPY file /", "RUN echo $A >>/file"],
    }));
    Image::new().serve("0.0.0.0:5000", move |busybox, request| {
        match request.split(' ').nth(1).unwrap() {
            "/v2/" | "/file.txt" => response(200, "", b"text"),
            path if path.contains("/configured/") => configured.respond(request),
            path if path.contains("/triggers/") => triggers.respond(request),
            _ => busybox.respond(request),
        }
    });
    node.configure("docker.io", None, &["127.0.0.2:5000"]);
}

/// Returns the kind of result, or how it differs from Docker's.
fn run_case(node: &mut Node, version: &str, lines: &str) -> Result<&'static str, String> {
    let numbers = |version: &str| {
        version
            .split('.')
            .map(|n| n.parse().unwrap_or(0))
            .collect::<Vec<u32>>()
    };
    let (mut dockerfile, mut outcome, mut result) = (String::new(), None, None);
    let mut follows_text = false;
    for line in lines.lines().filter(|line| !line.is_empty()) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let pair = || {
            rest.split_once('=')
                .map(|(a, b)| (a.to_owned(), b.replace("\\n", "\n")))
        };
        let previous = outcome.take();
        match word {
            "|" => {
                dockerfile.truncate(if follows_text { usize::MAX } else { 0 });
                let text = rest.replace("<CR>", "\r").replace("<BOM>", "\u{feff}");
                dockerfile += &(text.replace("<LONG>", &"x".repeat(70_000)) + "\n");
            }
            "context" => drop(node.sh(&format!("cd context; {rest}"))),
            "arg" => node.spec.args.extend(pair()),
            "secret" => node.spec.secrets.extend(pair()),
            "target" => node.spec.target = Some(rest.to_owned()),
            "refused" => {
                let (since, text) = rest.split_once(' ').unwrap();
                if since == "all" || numbers(version) < numbers(since) {
                    return check_error(&node.build(&dockerfile), text).map(|()| "refused");
                }
            }
            _ => {
                let outcome = outcome.insert(previous.unwrap_or_else(|| build(node, &dockerfile)));
                if word == "error" {
                    check_error(outcome, rest)?;
                    result.get_or_insert("same error");
                } else {
                    check(node, outcome.as_ref()?, line)?;
                    result = Some("same image");
                }
            }
        }
        follows_text = word == "|";
    }
    result.ok_or_else(|| "the case has no check".to_owned())
}

fn build(node: &mut Node, dockerfile: &str) -> Result<BuiltImage, String> {
    let built = node.build(dockerfile)?;
    node.sh("mkdir -p layers/empty");
    for (id, blob) in &built.new_layers {
        let directory = node.path("layers").join(id.as_str());
        fleet_images::layer::unpack(File::open(blob).unwrap(), id, &directory).unwrap();
        node.job.known_layers.insert(id.to_string());
    }
    Ok(built)
}

fn check_error(outcome: &Result<BuiltImage, String>, text: &str) -> Result<(), String> {
    match outcome {
        Err(message) if message.contains(text) => Ok(()),
        other => Err(format!(
            "expected the error {text:?}, got {:?}",
            other.as_ref().map(drop)
        )),
    }
}

fn check(node: &Node, built: &BuiltImage, line: &str) -> Result<(), String> {
    let (actual, expected): (Value, Value) = match line.split_once(' ') {
        Some(("$", rest)) => {
            let (script, expected) = rest.rsplit_once(" =>").unwrap();
            (
                run_in_image(node, built, script).into(),
                expected.trim().into(),
            )
        }
        Some((pointer, expected)) if pointer.starts_with('/') => {
            let image: Value = serde_json::from_slice(&built.config).unwrap();
            let actual = image["config"].pointer(pointer).cloned();
            (
                actual.unwrap_or_default(),
                serde_json::from_str(expected).unwrap(),
            )
        }
        _ if built.new_layers.is_empty() => ("cached".into(), line.into()),
        _ => ("not cached".into(), line.into()),
    };
    if actual == expected {
        Ok(())
    } else {
        Err(format!("`{line}` gave {actual}"))
    }
}

fn run_in_image(node: &Node, built: &BuiltImage, script: &str) -> String {
    let mut layers = Vec::new();
    for layer in ImageConfig::parse(&built.config)
        .unwrap()
        .layers
        .iter()
        .rev()
    {
        // overlayfs refuses a directory that occurs twice.
        if !layers.contains(&layer.to_string()) {
            layers.push(layer.to_string());
        }
    }
    let mount = format!(
        "mount -t overlay -o lowerdir={}:empty image empty",
        layers.join(":")
    );
    let output = Command::new("unshare")
        .args([
            "--mount",
            "sh",
            "-c",
            &format!("exec 2>&1; {mount} && cd empty || exit; {script}"),
        ])
        .current_dir(node.path("layers"))
        .env("LC_ALL", "C")
        .output();
    let output = String::from_utf8(output.unwrap().stdout).unwrap();
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}
