//! Tests of command line parsing. A line is first rewritten to the canonical word order that clap
//! parses: `env prod load X` becomes `env load prod X`.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::grammar;

#[test]
fn the_clap_definitions_are_consistent() {
    tree().debug_assert();
}

fn parsed(line: &str) -> Result<Cli, clap::Error> {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    parse(&grammar::canonical(&words).unwrap())
}

#[test]
fn valid_lines_parse() {
    for line in [
        "env prod load 8ef9d2f -w -a shop",
        "env activate prod 8ef9d2f --now",
        "env",
        "env prod",
        "env set A=1 B=2",
        "env qa unset A",
        "env autoscaling limits prod 2 10",
        "env prod autoscaling desired 4",
        "env autoscaling desired prod 8ef9d2f 4",
        "env autoscaling thresholds prod 20 80",
        "env prod autoscaling rates 1 10",
        "env autoscaling grace-period prod 300",
        "env prod autoscaling policy TARGET",
        "env autoscaling targets prod --cpu 70 --memory none --rps 50 --concurrency 20",
        "env autoscaling cooldown prod 120",
        "env prod autoscaling describe active -s web",
        "log",
        "log list prod active",
        "log view prod active autoscaling-logs -f",
        "log view prod 8ef9d2f autoscaling-logs --start-time 2026-01-01T00:00:00+0000 --end-time 2026-01-02T00:00:00Z",
        "env recycling prod on",
        "env cert prod shop",
        "env prod redirect off",
        "cert",
        "cert add shop --cert a --chain b --key c --replace --force",
        "cert add shop --acme --directory https://ca.test/dir --directory-ca a --email a@b.c --domain a.test --domain b.test --challenge tls-alpn-01",
        "cert show self-signed",
        "cert remove shop",
        "whitelist",
        "whitelist create office",
        "whitelist allow office 10.0.0.0/8",
        "whitelist revoke office 2001:db8::/32",
        "whitelist describe allow-all",
        "whitelist destroy office",
        "env whitelist prod office",
        "env prod whitelist allow-all",
        "env limits prod --in-flight 100 --rate 50,100 --address-in-flight off --address-rate 5",
        "env prod limits --rate OFF",
        "env limits prod --body 10M",
        "env create qa --protected --no-snapshot",
        "release",
        "release create HEAD -m -w",
        "config default-env",
        "events -f",
        "ps --release 8ef9d2f -s web",
        "ps info web-3 -a shop",
        "run --entrypoint web --node-labels a=b,c=d ls -l --cpu-limit 5 --detach",
        "build -d -x . --id",
        "build src -m convox.yml",
        "deploy --force --no-wait",
        "builds --limit 3",
        "builds logs BABCDEFGHI",
        "releases",
        "releases info RABCDEFGHI --reveal",
        "releases promote",
        "releases promote RABCDEFGHI --wait",
        "releases rollback",
        "releases create-from --build-from RABCDEFGHI --use-active-release-env --promote",
        "env set A=1 -p --id",
        "env unset A --release RABCDEFGHI",
        "env edit -p",
        "env mask",
        "env mask set A B",
        "scale",
        "scale web --count 3 --min 1 --max 4 --cpu 250 --memory 512",
        "services restart web",
        "exec -t web-3 bash -a shop",
        "cp web-3:/x .",
        "proxy 5000:web:80 db.test:5432 -s web",
        "apps cancel -e qa",
        "apps unlock",
        "cluster",
        "cluster backup state.backup --with-artefacts",
        "cluster backup schedule 1d --keep 3 --dir /mnt/backups",
        "cluster backup schedule off",
        "cluster backup list",
        "cluster restore state.backup --name first",
        "cluster recover --from this-node --no-confirm",
        "node join 127.0.0.1:7400 --role worker --label zone=a",
        "node drain b --deadline 10m -w",
        "node undrain b",
        "node moves 6",
        "node promote 3",
        "node demote 3",
        "node remove b --force --no-confirm",
        "node labels set b zone=a disk=ssd",
        "node labels unset b disk",
        "racks",
        "switch home",
        "context add home --address 127.0.0.1:7400 --ca-fingerprint mfrgg",
        "env list --timeout 10m -o json",
    ] {
        let result = parsed(line);
        assert!(result.is_ok(), "{line}: {}", result.unwrap_err());
    }
}

#[test]
fn create_from_needs_one_source_for_the_build_and_one_for_the_variables() {
    for line in [
        "releases create-from --build-from RABCDEFGHI",
        "releases create-from --use-active-release-env",
        "releases create-from --build-from RABCDEFGHI --use-active-release-build --env-from active",
    ] {
        assert!(parsed(line).is_err(), "{line}");
    }
}

#[test]
fn invalid_values_are_refused() {
    for line in [
        "env autoscaling thresholds prod low high",
        "env autoscaling policy prod magic",
        "env autoscaling targets prod",
        "env autoscaling targets prod --cpu 0",
        "env autoscaling targets prod --rps many",
        "env limits prod",
        "env limits prod --in-flight 0",
        "env limits prod --rate 5,0",
        "env limits prod --rate 5,many",
        "env limits prod --body 10X",
        "env limits prod --body 0",
        "log view prod active autoscaling-logs --start-time yesterday",
        "log view autoscaling-logs a b c",
    ] {
        assert!(parsed(line).is_err(), "{line}");
    }
}

#[test]
fn help_is_shown_for_commands_and_aliases() {
    for line in [
        "env --help",
        "help env load",
        "env prod load --help",
        "help release create",
        "help racks",
        "help switch",
        "help nodes",
    ] {
        let result = parsed(line).unwrap_err();
        assert_eq!(
            result.kind(),
            clap::error::ErrorKind::DisplayHelp,
            "{line}: {result}"
        );
    }
}
