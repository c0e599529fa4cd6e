//! Compares the translation with `docker-compose config`.
//!
//! `FLEET_COMPOSE_CORPUS` can name a directory with further apps, each in a directory of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use fleet_model::{
    ids::ServiceName,
    manifest::{Condition, Run, Service, Storage},
};
use serde_json::{Value, json};

use crate::project::{Packed, commit, directory};

const COMPOSE: &str = r#"
x-fleet: {public: none}
x-base: &base {image: "app:${TAG:-1}", env_file: [one.env, {path: two.env}]}
services:
  Web_1:
    <<: *base
    command: serve --name "${NAME} 2" 'it''s' a\ b $$HOME ${FLAGS} ""
    environment: {A: "${EMPTY-x}${EMPTY:-y}${NAME:+z}", B: 1.50, C: yes, D: true, NAME: null, NONE: null, PORT: $PORT}
    ports: [80, "[::1]:81:81", "9000-9001:7000-7001", "53:53/udp", {target: 82, published: "8082"}]
    expose: ["83"]
    volumes: [/anonymous, "data:/data/:ro,z", "./conf:/conf", "./absent:/absent", {type: tmpfs, target: /fast}]
    links: ["db:database"]
  db:
    image: db
    entrypoint: ["sh", "-c", "echo $$A ${NAME}"]
    command: first && second
    env_file: .env
    environment: ["A=b=c", "EMPTY", "${NAME}_KEY=1"]
    healthcheck: {test: [CMD-SHELL, "test -n \"$$A\" -a $NAME"]}
    depends_on: {setup: {condition: service_completed_successfully}}
  setup: {<<: *base, profiles: [chosen]}
  other: {<<: *base, profiles: [other]}
volumes: {data: }
"#;

#[test]
fn services_equal_those_of_docker_compose() {
    let cache = env::var_os("FLEET_CACHE_DIR")
        .map(PathBuf::from)
        .unwrap_or_default();
    let program = cache.join("tools/docker-compose/bin/docker-compose");
    if !program.exists() {
        return fleet_testing::skip("./dev test --rest installs docker-compose");
    }
    let [untracked, tracked] = [(); 2].map(|()| directory(&[
        ("compose.yaml", COMPOSE),
        (".env", "NAME=shop\nEMPTY=\nPORT=3000\nFLAGS=-a -b # comment\nURL=\"$NAME\\n\\$NAME\"\nCOMPOSE_PROFILES=chosen\n"),
        ("one.env", "E=1\nF='$E ${NAME}'\nG=${E}-${NAME}-${NO:-d}\nNAME2=a\n"),
        ("two.env", "export E=2\nLD_PRELOAD=x\nFLAGS=own\n"),
        ("conf/file", "text"),
    ]));
    commit(tracked.path());
    let mut differences = Vec::new();
    for own in [untracked.path(), tracked.path()] {
        differences.extend(compare(&program, own).unwrap());
    }
    let corpus = env::var_os("FLEET_COMPOSE_CORPUS")
        .into_iter()
        .flat_map(|it| fs::read_dir(it).unwrap());
    for path in BTreeSet::from_iter(corpus.map(|it| it.unwrap().path())) {
        let result = compare(&program, &path);
        println!("{}: {:?}", path.display(), result.as_ref().map(Vec::len));
        differences.extend(result.unwrap_or_default());
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns the differences, or why fleet refuses the app.
fn compare(program: &Path, directory: &Path) -> Result<Vec<String>, String> {
    let packed = Packed::at(directory);
    if !packed.problems.is_empty() {
        return Err(packed.problems);
    }
    let output = Command::new(program)
        .args(["config", "--format", "json"])
        .env_clear()
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    // The output is a Compose file again, so it escapes dollar signs.
    let text = String::from_utf8(output.stdout).unwrap().replace("$$", "$");
    let config: Value =
        serde_json::from_str(&text.replace(directory.to_str().unwrap(), ".")).unwrap();
    let (services, mut differences) = (config["services"].as_object().unwrap(), Vec::new());
    assert_eq!(
        services.keys().filter_map(|it| find(&packed, it)).count(),
        packed.manifest.services.len()
    );
    for (name, theirs) in services {
        let Some(own) = find(&packed, name) else {
            assert!(
                packed.messages.contains(&format!("{name} is not started")),
                "{name}"
            );
            continue;
        };
        let theirs = of_docker(&packed, theirs);
        let ours = of_fleet(&packed, own, &theirs);
        let keys = BTreeSet::from_iter(
            ours.keys()
                .chain(theirs.keys())
                .filter(|it| ours.get(*it) != theirs.get(*it)),
        );
        differences.extend(keys.iter().map(|key| {
            format!(
                "{} {name} {key}: {:?}, not {:?}",
                directory.display(),
                ours.get(*key),
                theirs.get(*key)
            )
        }));
    }
    Ok(differences)
}

type Facts = BTreeMap<String, Value>;

fn find<'a>(packed: &'a Packed, name: &str) -> Option<(&'a ServiceName, &'a Service)> {
    packed
        .manifest
        .services
        .iter()
        .find(|(own, it)| own.as_str() == name || it.runtime.container.aliases.contains(name))
}

fn of_fleet(packed: &Packed, (name, service): (&ServiceName, &Service), declared: &Facts) -> Facts {
    let manifest = packed.manifest.interpolate(&packed.variables).unwrap();
    let program = manifest.program(service, &packed.variables);
    let words = |run| match run {
        Some(Run::Argv(words)) => json!(words),
        other => json!(other.map(|it| it.to_string())),
    };
    // A port that only `public` names.
    let is_chosen = |number| {
        service.port.as_ref().is_some_and(|it| it.number == number)
            && !declared.contains_key(&format!("port {number}/tcp"))
    };
    let commands = [
        ("command", words(program.command)),
        ("entrypoint", words(program.entrypoint)),
        ("test", json!(program.health_command)),
    ];
    let mut facts = Facts::from(commands.map(|(key, value)| (key.to_owned(), value)));
    facts.extend(
        manifest
            .variables_of(name, &packed.variables)
            .into_iter()
            .map(|(name, value)| (format!("${name}"), value.into())),
    );
    facts.extend(
        service
            .declared_ports()
            .filter(|it| !is_chosen(it.number))
            .map(|it| (format!("port {}/{}", it.number, it.protocol), Value::Null)),
    );
    for mount in service
        .runtime
        .mounts
        .iter()
        .filter(|it| it.path != "/dev/shm")
    {
        let source = match &mount.storage {
            Storage::Volume(name) if !name.contains(':') => name,
            _ => "",
        };
        facts.insert(mount.path.clone(), json!([source, mount.read_only]));
    }
    facts.extend(
        service
            .runtime
            .container
            .files
            .iter()
            .map(|it| (it.path.clone(), json!([format!("./{}", it.source), true]))),
    );
    facts.retain(|key, _| !key.starts_with("/run/secrets/"));
    facts.extend(
        service
            .runtime
            .lifetime
            .depends_on
            .iter()
            .map(|(name, condition)| {
                let condition = match condition {
                    Condition::Started => "service_started",
                    Condition::Healthy => "service_healthy",
                    Condition::Completed => "service_completed_successfully",
                };
                (format!("after {name}"), condition.into())
            }),
    );
    facts
}

/// A mount may differ only as a message of the translation says.
fn of_docker(packed: &Packed, service: &Value) -> Facts {
    let list = |name: &str| service[name].as_array().into_iter().flatten();
    let entries = |name: &str| service[name].as_object().into_iter().flatten();
    let text = |value: &Value| {
        value
            .as_str()
            .unwrap_or_default()
            .trim_end_matches('/')
            .to_owned()
    };
    let mut facts =
        Facts::from(["command", "entrypoint"].map(|it| (it.to_owned(), service[it].clone())));
    let test = service["healthcheck"]["test"]
        .as_array()
        .filter(|it| it[0] != "NONE" && service["healthcheck"]["disable"] != true);
    let shell = |test: &Vec<Value>| {
        if test[0] == "CMD" {
            Vec::new()
        } else {
            vec![json!("/bin/sh"), json!("-c")]
        }
    };
    facts.insert(
        "test".into(),
        json!(test.map(|it| [&shell(it), &it[1..]].concat())),
    );
    facts.extend(
        entries("environment")
            .filter(|it| !it.1.is_null())
            .map(|(name, value)| (format!("${name}"), value.clone())),
    );
    facts.extend(list("ports").map(|it| {
        (
            format!("port {}/{}", it["target"], text(&it["protocol"])),
            Value::Null,
        )
    }));
    facts.extend(list("expose").map(|it| (format!("port {}/tcp", text(it)), Value::Null)));
    facts.extend(list("tmpfs").map(|it| (text(it), json!(["", false]))));
    let says = |message: String| packed.messages.contains(&message);
    let is_context = |it: &&Value| {
        !it["source"].is_null()
            && it["source"] == service["build"]["context"]
            && says(format!("its build context {}", text(&it["source"])))
    };
    for mount in list("volumes").filter(|it| !is_context(it)) {
        let (source, target) = (text(&mount["source"]), text(&mount["target"]));
        let is_dropped = match source.as_str() {
            "" => list("volumes")
                .filter(is_context)
                .any(|it| target.starts_with(&text(&it["target"]))),
            _ => says(format!("{source} is not mounted")),
        };
        let read_only = mount["read_only"] == true
            || source.starts_with('.')
                && says(format!("{source} is uploaded and mounted read-only"));
        facts.extend((!is_dropped).then(|| (target, json!([source, read_only]))));
    }
    facts.extend(entries("depends_on").filter_map(|(name, it)| {
        Some((
            format!("after {}", find(packed, name)?.0),
            it["condition"].clone(),
        ))
    }));
    facts
}
