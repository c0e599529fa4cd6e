//! `volumes`, `volumeOptions`, `configs` and `configMounts`.

use fleet_model::manifest::Storage;

use super::{super::parse, parse_error, report, www_with};

fn mounts(keys: &str) -> Vec<(Storage, String, bool)> {
    let mounts = www_with(keys).runtime.mounts.into_iter();
    mounts.map(|m| (m.storage, m.path, m.read_only)).collect()
}

#[test]
fn reads_the_forms_of_a_volume() {
    let volume = |name: &str| Storage::Volume(name.to_owned());
    let host = |path: &str| Storage::Host(path.to_owned());
    // Only a fixed list of sources, such as /proc and /var/run, are paths of the node. Any other
    // source, even /etc, is the name of a volume.
    for (text, storage, path, read_only) in [
        ("/var//data/", volume("www:/var/data"), "/var/data", false),
        ("media:/srv", volume("media"), "/srv", false),
        ("/etc/:/srv:ro", volume("/etc"), "/srv", true),
        ("/proc/:/host/proc:ro", host("/proc"), "/host/proc", true),
        ("/var/run", host("/var/run"), "/var/run", false),
    ] {
        let expected = [(storage, path.to_owned(), read_only)];
        assert_eq!(mounts(&format!("volumes: ['{text}']")), expected);
    }
}

#[test]
fn reads_volume_options_and_those_of_the_init_container() {
    let found = mounts(
        "volumeOptions:
      - awsEfs: {id: a, mountPath: /a/, accessMode: ReadWriteOnce}
      - azureFiles: {id: b, mountPath: /b, accessMode: ReadOnlyMany}
      - emptyDir: {id: c, mountPath: /c, medium: Memory, sizeLimit: 1.5Ki}
    initContainer:
      command: fill
      volumeOptions:
        - emptyDir: {id: c, mountPath: /c}
        - emptyDir: {id: c, mountPath: /work}
      configMounts: [{id: d, dir: /etc/, filename: d.conf}]",
    );
    let empty = Storage::Empty {
        name: "c".to_owned(),
        memory: true,
        size_limit: Some(1536),
    };
    let expected = [
        (Storage::Volume("www:a".into()), "/a".to_owned(), false),
        (Storage::Shared("b".into()), "/b".to_owned(), true),
        (empty.clone(), "/c".to_owned(), false),
        (empty, "/work".to_owned(), false),
        (Storage::Config("d".into()), "/etc/d.conf".to_owned(), true),
    ];
    assert_eq!(found, expected);
}

#[test]
fn only_mounted_configs_are_kept() {
    let text = "configs: [{id: a, value: ''}, {id: b, value: x}]\n\
                services: {www: {command: x, configMounts: [{id: a, dir: /etc, filename: a}]}}";
    let configs = parse(text).unwrap().configs;
    assert_eq!(configs, [("a".to_owned(), String::new())].into());
}

#[test]
fn refuses_invalid_mounts() {
    let many: Vec<_> = (0..33).map(|number| format!("/{number}")).collect();
    let many = format!("volumes: [{}]", many.join(", "));
    for (keys, expected) in [
        ("volumes: [data]", "must be absolute"),
        ("volumes: [/]", "must be absolute"),
        ("volumes: ['/proc/../etc:/x']", "must be absolute"),
        ("volumes: ['a:/b:z']", "a volume must be /path"),
        ("volumes: [':/b']", "must have 1 to 255 bytes"),
        ("volumes: ['/${A}']", "cannot contain variables"),
        ("volumes: ['a:/x', 'b:/x/']", "have the path /x"),
        ("volumes: ['/nfs/shared:/x']", "is reserved"),
        (&many, "at most 32 mounts"),
        ("volumeOptions: [{}]", "must have one of emptyDir"),
        (
            "volumeOptions: [{emptyDir: {id: a/b, mountPath: /a}}]",
            "id must be 1 to 63",
        ),
        (
            "volumeOptions: [{emptyDir: {id: a, mountPath: /a, sizeLimit: 1GB}}]",
            "sizeLimit must be a size",
        ),
        (
            "volumeOptions: [{awsEfs: {id: a, mountPath: /a}}]",
            "has no accessMode",
        ),
        (
            "configMounts: [{id: a, dir: /etc, filename: ..}]",
            "must be absolute",
        ),
    ] {
        let error = parse_error(&format!("services: {{www: {{command: x, {keys}}}}}"));
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

/// Each mount sets an environment variable whose name is derived from its path.
#[test]
fn paths_with_the_same_variable_are_a_warning() {
    for (volumes, expected) in [
        ("/a-b, /a_b", Some("/a-b and /a_b both set FLEET_MOUNT_A_B")),
        ("/a/b, /A.B", Some("/a/b and /A.B both set FLEET_MOUNT_A_B")),
        ("/é, /ü", Some("/é and /ü both set FLEET_MOUNT")),
        ("/a, /a/, /ab", None),
    ] {
        let text = format!("services: {{www: {{scale: 2, volumes: [{volumes}]}}}}");
        let report = report("fleet.yml", &text);
        assert_eq!(report.errors, []);
        let problems = report.warnings.iter().map(|warning| &warning.problem);
        let clashes: Vec<_> = problems.filter_map(|text| text.split(',').next()).collect();
        assert_eq!(clashes, expected.as_slice(), "{volumes}");
    }
}

#[test]
fn an_undecided_overlap_on_a_volume_is_a_warning() {
    for (keys, count) in [
        ("volumes: [/a]", 1),
        ("volumes: [/a], scale: 1", 1),
        ("volumes: [/a], scale: 2", 0),
        ("volumes: [/a], singleton: true", 0),
        ("volumes: [/a], singleton: false", 0),
        ("volumes: ['a:/a:ro']", 0),
    ] {
        let report = report("fleet.yml", &format!("services: {{www: {{{keys}}}}}"));
        assert_eq!(
            (report.errors.len(), report.warnings.len()),
            (0, count),
            "{keys}"
        );
    }
}

#[test]
fn a_size_belongs_to_the_volume_at_its_path() {
    let keys = "volumes: [/a, 'media:/b'], volumeSizes: {/a/: 1G, /b: 64Mi}";
    let text = |keys| format!("services: {{www: {{command: run, {keys}}}}}");
    let manifest = parse(&text(keys)).unwrap();
    let sizes = &manifest
        .services
        .values()
        .next()
        .unwrap()
        .runtime
        .volume_sizes;
    let expected = [("media".into(), 64 << 20), ("www:/a".into(), 954 << 20)];
    assert_eq!(*sizes, expected.into());

    let shared = "volumeOptions: [{awsEfs: {id: a, mountPath: /a, accessMode: ReadWriteMany}}], \
                  volumeSizes: {/a: 1Gi}";
    for (keys, problem) in [
        ("volumes: [/a], volumeSizes: {/a: 10}", "with a unit"),
        ("volumes: [/a], volumeSizes: {/a: '10'}", "such as 10Gi"),
        ("volumes: [/a], volumeSizes: {/a: big}", "such as 10Gi"),
        ("volumes: [/a], volumeSizes: {/b: 1Gi}", "not the path"),
        (
            "agent: true, volumes: [/a], volumeSizes: {/a: 1Gi}",
            "agent",
        ),
        (shared, "shared"),
    ] {
        let error = parse_error(&text(keys));
        assert!(error.contains(problem), "{error}");
    }
}
