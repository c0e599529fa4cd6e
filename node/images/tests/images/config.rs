//! Image configurations and references.

use std::time::Duration;

use fleet_images::{ConfigError, Healthcheck, ImageConfig, check_reference};
use serde_json::{Value, json};

use crate::harness::digest;

/// Parses a minimal configuration with `key` set to `value`. It adds a byte order mark and CRLF,
/// which the parser must accept.
fn parse_with(key: &str, value: Value) -> Result<ImageConfig, ConfigError> {
    let mut image = json!({"architecture": "aarch64", "os": "linux", "rootfs": {}});
    image[key] = value;
    ImageConfig::parse(format!("\u{feff}{image}\r\n").as_bytes())
}

#[test]
fn a_configuration_is_normalized_and_reads_back() {
    let raw = json!({
        "Entrypoint": [""], "Cmd": "run", "Env": ["A=1", "UNSET", "B=x=y", "A=2"],
        "WorkingDir": "/app", "User": "1:2", "StopSignal": "SIGQUIT", "Volumes": {"/data": {}},
        "ExposedPorts": {"443/tcp": {}, "80": {}, "53/udp": {}}, "Shell": ["bash", "-c"],
        "Healthcheck": {"Test": ["CMD-SHELL", "a b"], "Interval": 1_500_000, "Timeout": 0},
        "Labels": {"large": "x".repeat(100_000)},
    });
    let mut expected = ImageConfig {
        architecture: "arm64".into(),
        cmd: vec!["run".into()],
        env: vec![("B".into(), "x=y".into()), ("A".into(), "2".into())],
        working_dir: "/app".into(),
        user: "1:2".into(),
        stop_signal: Some("SIGQUIT".into()),
        exposed_ports: vec![80, 443],
        volumes: vec!["/data".into()],
        healthcheck: Some(Healthcheck {
            argv: ["bash", "-c", "a b"].map(Into::into).to_vec(),
            interval: Duration::from_micros(1500),
            timeout: Duration::from_secs(30),
            start_period: Duration::ZERO,
            retries: 3,
        }),
        ..ImageConfig::default()
    };
    assert_eq!(parse_with("config", raw).unwrap(), expected);
    expected.layers = vec![digest(""); 127];
    expected.entrypoint = vec!["init".into()];
    for config in [expected, ImageConfig::default()] {
        assert_eq!(ImageConfig::parse(config.to_json().as_bytes()), Ok(config));
    }
    let empty = json!({"Env": null, "StopSignal": "", "Healthcheck": {"Test": ["NONE"]}});
    assert_eq!(
        parse_with("config", empty).unwrap(),
        parse_with("config", Value::Null).unwrap()
    );
}

#[test]
fn unusable_configurations_are_refused() {
    for (key, value, text) in [
        ("os", json!("windows"), "use a Linux image"),
        (
            "rootfs",
            json!({"diff_ids": ["sha256:../a"]}),
            "not a sha256",
        ),
        ("rootfs", json!({"diff_ids": vec![""; 128]}), "128 layers"),
        ("config", json!({"Cmd": ["x".repeat(70_000)]}), "64 KiB"),
        ("config", json!({"Cmd": 1}), "list of strings"),
    ] {
        let error = parse_with(key, value).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn references_are_checked() {
    let pinned = format!("a/b:v1@sha256:{}", digest(""));
    for text in [
        "postgres",
        "postgres:16-RC",
        "127.0.0.1:5000/a_b/c",
        &pinned,
    ] {
        assert_eq!(check_reference(text), Ok(()));
    }
    for (text, reason) in [
        ("", "at least one"),
        ("-x", "format"),
        ("a:", "format"),
        ("a@sha256:12", "format"),
        ("Postgres", "lowercase"),
        ("Team/app", "lowercase"),
        ("a\n", "whitespace"),
        ("https://example.test/a", "scheme"),
        (&"a".repeat(2000), "1024"),
    ] {
        let error = check_reference(text).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
