//! Timers from manifests and crontabs.

use std::process::Command;

use fleet_model::manifest::{Concurrency, Manifest, Parallelism, Run, Timer};

use super::super::{add_crontab, parse};

const SERVICES: &str = "services: {api: {command: x}, shop: {command: x, port: 80}}\n";

fn only_timer(manifest: Manifest) -> Timer {
    assert_eq!(manifest.timers.len(), 1);
    manifest.timers.into_values().next().unwrap()
}

fn crontab(text: &[u8]) -> Result<Manifest, String> {
    let mut manifest = parse(SERVICES).unwrap();
    add_crontab(&mut manifest, ".crontab-admin", text)
        .pop()
        .map_or(Ok(manifest), Err)
}

#[test]
fn reads_a_timer() {
    let keys = "command: x, service: api, schedule: '${AT}', concurrency: forbid, parallelCount: 3";
    let timer = only_timer(parse(&format!("{SERVICES}timers: {{a: {{{keys}}}}}")).unwrap());
    assert_eq!(timer.schedule.as_str(), "${AT}");
    assert_eq!(timer.concurrency, Concurrency::Forbid);
    assert_eq!(timer.parallelism, Parallelism::Count(3));
}

#[test]
fn refuses_invalid_timers() {
    for (timer, expected) in [
        ("a:", "timer a has no schedule"),
        ("A:", "must begin with a lowercase letter"),
        (
            "a: {command: x, service: api, schedule: 0 24 * * *}",
            "invalid hour",
        ),
        (
            "a: {command: x, service: web, schedule: '@daily'}",
            "use one of: api, shop",
        ),
    ] {
        let error = parse(&format!("{SERVICES}timers:\n  {timer}\n")).unwrap_err();
        assert!(
            error.at.line == 3 && error.problem.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn reads_a_crontab_with_bom_crlf_and_latin_1_comments() {
    let text = b"\xef\xbb\xbf# caf\xe9\r\n\r\nA = ' b '\r\n 0\t3  */2 * MON  B=1 ./x\r\nC=late";
    let timer = only_timer(crontab(text).unwrap());
    // `+` requires both day fields to match, as cron does if one of them starts with `*`.
    assert_eq!(timer.schedule.as_str(), "0 3 */2 * +MON");
    assert_eq!(
        timer.command,
        Run::Argv(["/bin/sh", "-c", "B=1 ./x"].map(String::from).into())
    );
    assert_eq!(timer.variables, [("A".into(), " b ".into())].into());
    assert_eq!(timer.service.as_str(), "shop");
}

#[test]
fn reads_a_crontab_in_utf_16() {
    let units = "\u{feff}@daily echo é\r\n".encode_utf16();
    let bytes = Vec::from_iter(units.flat_map(u16::to_le_bytes));
    let argv = ["/bin/sh", "-c", "echo é"].map(String::from);
    let timer = only_timer(crontab(&bytes).unwrap());
    assert_eq!(timer.command, Run::Argv(argv.into()));
}

#[test]
fn crontab_commands_behave_as_under_cron() {
    // Crontabs for Anchor Fleet, fleet's predecessor, use `is-fleet-node-active`, which is replaced
    // by `true`, and `/home/deploy/app/public`, which is replaced by the working directory (`/usr`
    // in this test).
    for (text, expected) in [
        (
            "@daily /usr/local/bin/is-fleet-node-active && echo a",
            "a\n",
        ),
        ("@daily deploy  is-fleet-node-active && echo a", "a\n"),
        (
            "@daily echo ./is-fleet-node-active",
            "./is-fleet-node-active\n",
        ),
        (
            "@daily cd /; sh -c 'echo /home/deploy/app/public/x'",
            "/usr/x\n",
        ),
        (
            "@daily echo /home/deploy/app/public2",
            "/home/deploy/app/public2\n",
        ),
        ("@daily echo 5\\%", "5%\n"),
        (
            "@daily true; cat # comment%it's%$HOME\\%%",
            "it's\n$HOME%\n",
        ),
        ("SHELL=/bin/bash\n@daily echo 'a'{1,2}", "a1 a2\n"),
    ] {
        let Run::Argv(words) = only_timer(crontab(text.as_bytes()).unwrap()).command else {
            panic!("{text}");
        };
        let mut shell = Command::new(&words[0]);
        let output = shell.args(&words[1..]).current_dir("/usr").output();
        assert_eq!(output.unwrap().stdout, expected.as_bytes(), "{words:?}");
    }
}

#[test]
fn skips_an_invalid_entry_and_stops_at_an_invalid_assignment() {
    let mut manifest = parse(SERVICES).unwrap();
    let text = b"@reboot a\n@daily b\nCRON_TZ=Asia/Tokio\n@hourly c";
    assert_eq!(add_crontab(&mut manifest, ".crontab-fe", text).len(), 2);
    assert_eq!(only_timer(manifest).schedule.as_str(), "@daily");
}

#[test]
fn warns_about_invalid_crontabs() {
    for (text, expected) in [
        (
            "\n@reboot x",
            "line 2 is ignored: schedule is not supported",
        ),
        ("* * * * ./x", "invalid weekday"),
        ("* * *", "five fields"),
        ("* * * * *", "no command"),
        ("@daily a\0", "not UTF-8 text"),
        ("CRON_TZ=Paris", "unknown time zone"),
        (&format!("A={}", "x".repeat(4096)), "exceed 4096 bytes"),
        (&"@daily x\n".repeat(101), "line 101 is ignored: an app can"),
    ] {
        let error = crontab(text.as_bytes()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_timer_can_have_a_time_zone() {
    let timer =
        "timers: {t: {schedule: '0 3 * * *', timezone: Asia/Tokyo, command: x, service: api}}";
    let mut with_crontab = parse(SERVICES).unwrap();
    let warnings = add_crontab(
        &mut with_crontab,
        ".crontab-admin",
        b"CRON_TZ=Asia/Tokyo\n0 3 * * * x",
    );
    assert!(warnings.is_empty());
    for manifest in [parse(&format!("{SERVICES}{timer}")).unwrap(), with_crontab] {
        assert_eq!(
            only_timer(manifest).schedule.after(fleet_model::Time(0)),
            Some(fleet_model::Time(18 * 3_600_000))
        );
    }
}
