//! Command lines and their canonical forms, into which they are rewritten before clap parses them.
//! Anchor Fleet and Convox are other platforms whose commands fleet accepts.

use super::unsupported::UNSUPPORTED;
use super::unsupported::refuse_unsupported;
use super::words::ENVIRONMENT_VERBS;
use super::{SyntaxError, canonical};
use crate::args::{self, COMMANDS};

/// Splits at spaces; `''` is an empty word.
fn words(line: &str) -> Vec<String> {
    line.split_whitespace()
        .map(|w| {
            if w == "''" {
                String::new()
            } else {
                w.to_owned()
            }
        })
        .collect()
}

fn canonical_form(line: &str) -> String {
    match canonical(&words(line)) {
        Ok(tokens) => tokens.join(" "),
        Err(error) => format!("! {error}"),
    }
}

/// Checks rows of the form `typed => canonical`. A result that begins with `!` is an error message.
#[track_caller]
fn check(table: &str) {
    let mut mismatches = Vec::new();
    for row in table.lines().map(str::trim).filter(|row| !row.is_empty()) {
        let (typed, expected) = row.split_once(" => ").expect("every row has an arrow");
        let (typed, expected) = (typed.trim(), expected.trim());
        let actual = canonical_form(typed);
        if actual != expected {
            mismatches.push(format!(
                "{typed}\n  expected {expected}\n  got      {actual}"
            ));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn commands_of_anchor_fleet_and_convox_are_accepted() {
    check(
        "
        env prod load 8ef9d2f               => envs load prod 8ef9d2f
        env prod activate 8ef9d2f           => envs activate prod 8ef9d2f
        env describe prod                   => envs describe prod
        env activate prod 037205f           => envs activate prod 037205f
        env set FOO=bar -a myapp            => --app=myapp vars set FOO=bar
        build -a myapp                      => --app=myapp build
        releases -a myapp                   => --app=myapp releases list
        releases info RCDEFGHIJK -a myapp   => --app=myapp releases info RCDEFGHIJK
        releases promote RCDEFGHIJK -a app  => --app=app releases promote RCDEFGHIJK
        releases manifest RCDEFGHIJK        => releases manifest RCDEFGHIJK
        releases rollback RBCDEFGHIJ        => releases rollback RBCDEFGHIJ
        ",
    );
}

#[test]
fn documented_environment_forms() {
    check(
        "
        env list                                   => envs list
        env create qa                              => envs create qa
        env create --no-snapshot qa                => envs create --no-snapshot qa
        env create qa --whitelist office           => envs create qa --whitelist office
        env create --whitelist office qa           => envs create --whitelist office qa
        env create --ssl-certificate prod --protected qa => envs create --ssl-certificate prod --protected qa
        env create --snapshot nightly --nfs-snapshot files --source-environment prod qa => envs create --snapshot nightly --nfs-snapshot files --source-environment prod qa
        env create --sql-scripts a qa => envs create --sql-scripts a qa
        env create qa --sql-scripts a b --protected => envs create qa --sql-scripts a --sql-scripts b --protected
        env create --sql-scripts a b qa            => envs create --sql-scripts a --sql-scripts b qa
        env describe qa                            => envs describe qa
        env qa describe                            => envs describe qa
        env qa                                     => envs describe qa
        env destroy qa                             => envs destroy qa
        env qa destroy --no-confirm                => --yes envs destroy qa
        env destroy qa --no-snapshot --no-confirm  => --yes envs destroy qa --no-snapshot
        env load qa 8ef9d2f                        => envs load qa 8ef9d2f
        env deactivate qa                          => envs deactivate qa
        env qa deactivate                          => envs deactivate qa
        env unload qa 8ef9d2f                      => envs unload qa 8ef9d2f
        env qa unload 8ef9d2f --delete-logs        => envs unload qa 8ef9d2f --delete-logs
        env prod recycling ON                      => envs recycling prod ON
        env create logs                            => envs create logs
        env logs                                   => envs describe logs
        env logs load 8ef9d2f                      => envs load logs 8ef9d2f
        env track track main                       => envs track track main
        env prod track main --deploy               => envs track prod main --deploy
        env guard prod 60                          => envs guard prod 60
        env prod guard 0                           => envs guard prod 0
        env recycling prod OFF                     => envs recycling prod OFF
        env maintenance prod ON                    => envs maintenance prod ON
        env varnish prod ON                        => envs varnish prod ON
        env prod cache OFF                         => envs varnish prod OFF
        env cache prod                             => ! too few arguments for \"fleet env cache\"
        env cache purge prod                       => ! the arguments fit no form of \"fleet env cache\"
        env cache flush prod                       => envs cache flush prod
        env prod cache flush --tag news            => envs cache flush prod --tag news
        env protected prod OFF                     => envs protected prod OFF
        env autoscaling limits prod 2 10           => envs autoscaling limits prod 2 10
        env prod autoscaling limits 2 10           => envs autoscaling limits prod 2 10
        env autoscaling desired prod 8ef9d2f 4     => envs autoscaling desired prod 8ef9d2f 4
        env autoscaling desired prod 4             => envs autoscaling desired prod 4
        env prod autoscaling desired 4             => envs autoscaling desired prod 4
        env autoscaling thresholds prod 20 80      => envs autoscaling thresholds prod 20 80
        env prod autoscaling thresholds 20 80      => envs autoscaling thresholds prod 20 80
        env autoscaling rates prod 1 10            => envs autoscaling rates prod 1 10
        env prod autoscaling rates 1 10            => envs autoscaling rates prod 1 10
        env autoscaling grace-period prod 300      => envs autoscaling grace-period prod 300
        env prod autoscaling grace-period 300      => envs autoscaling grace-period prod 300
        env autoscaling policy prod target         => envs autoscaling policy prod target
        env prod autoscaling policy step           => envs autoscaling policy prod step
        env autoscaling targets prod --cpu 70      => envs autoscaling targets prod --cpu 70
        env prod autoscaling targets --rps none    => envs autoscaling targets prod --rps none
        env autoscaling targets --rps 9 prod       => envs autoscaling targets --rps 9 prod
        env autoscaling cooldown prod 120          => envs autoscaling cooldown prod 120
        env prod autoscaling cooldown 120          => envs autoscaling cooldown prod 120
        env autoscaling describe prod              => envs autoscaling describe prod
        env prod autoscaling describe active       => envs autoscaling describe prod active
        env cancel prod                            => envs cancel prod
        env cert prod shop                         => envs cert prod shop
        env prod cert shop                         => envs cert prod shop
        env prod cert self-signed                  => envs cert prod self-signed
        env prod redirect OFF                      => envs redirect prod OFF
        "
    );
}

#[test]
fn documented_variable_forms() {
    check(
        "
        env                             => vars list
        env -e qa                       => --env=qa vars list
        env --release RABCDEFGHIJ       => vars list --release RABCDEFGHIJ
        env --reveal                    => vars list --reveal
        env get FOO                     => vars get FOO
        env set FOO=bar                 => vars set FOO=bar
        env set FOO=bar BAZ=q --replace => vars set FOO=bar BAZ=q --replace
        env set                         => vars set
        env unset FOO BAR               => vars unset FOO BAR
        env qa set FOO=bar              => --env=qa vars set FOO=bar
        env qa get FOO                  => --env=qa vars get FOO
        env qa unset FOO                => --env=qa vars unset FOO
        env set FOO=bar -e qa           => --env=qa vars set FOO=bar
        env set -- -odd=1               => vars set -- -odd=1
        env set FOO=bar -p              => vars set FOO=bar -p
        env edit                        => vars edit
        env qa edit                     => --env=qa vars edit
        env mask                        => vars mask
        env mask set FOO BAR            => vars mask set FOO BAR
        env qa mask unset FOO           => --env=qa vars mask unset FOO
        vars                            => vars list
        vars list                       => vars list
        vars get FOO                    => vars get FOO
        envs                            => envs list
        envs load prod 8ef9d2f          => envs load prod 8ef9d2f
        ",
    );
}

#[test]
fn aliases_run_the_command_that_serves_them() {
    check(
        "
        rack                           => cluster status
        rack -r home -o json           => --rack=home --output=json cluster status
        rack params                    => config show
        ssl -a shop                    => --app=shop cert list
        deploy-debug -a shop           => --app=shop why
        services update web --count 3  => scale web --count 3
        help services update           => scale --help
        ",
    );
}

#[test]
fn a_synonym_never_takes_the_place_of_a_name_or_a_file() {
    check(
        "
        env ls                         => envs list --or-describe=ls
        env ls -e qa                   => --env=qa envs list
        envs ls                        => envs list
        env new                        => envs describe new
        env new load 8ef9d2f           => envs load new 8ef9d2f
        env new set A=1                => --env=new vars set A=1
        env new show                   => envs describe new
        env new qa                     => envs create qa
        env show -e qa                 => --env=qa envs describe qa
        env show -e show               => --env=show envs describe show
        env qa rm                      => envs destroy qa
        help env rm                    => env destroy --help
        cluster backup ls              => cluster backup ls
        cluster backup --encrypt list  => cluster backup --encrypt list
        cluster backup                 => cluster backup
        whitelist rm office            => whitelist destroy office
        whitelist rm office 192.0.2.7  => whitelist revoke office 192.0.2.7
        node show b                    => node describe b
        node show                      => node status
        node tokens                    => node token list
        certificates ls                => cert list
        ps ls -s web                   => ps -s web
        apps revoke shop               => ! \"apps\" has no verb \"revoke\"
        kept rm 16                     => ! \"kept\" has no verb \"rm\"
        deploys                        => ! no command \"deploys\"
        exec web rm -y a               => exec web -- rm -y a
        ",
    );
}

#[test]
fn off_and_the_environment_flag_become_the_form_that_the_command_defines() {
    check(
        "
        cluster protect off            => cluster protect --off
        cluster protect ON             => cluster protect
        node promote b off             => node promote --undo b
        node promote off               => node promote off
        config repo off                => config repo --unset
        env track prod off             => envs track prod off
        env track prod OFF --deploy    => envs track prod OFF --deploy
        env track prod --off           => envs track prod --off
        env track prod --unset         => envs track prod --unset
        env track prod on              => envs track prod on
        env track prod -- off          => envs track prod -- off
        env track off                  => envs track off
        env track --off -e qa          => --env=qa envs track qa --off
        env track main -e qa           => --env=qa envs track qa main
        env maintenance on -e qa       => --env=qa envs maintenance qa on
        env cert shop -e qa            => --env=qa envs cert qa shop
        database dump -e qa            => --env=qa database dump qa
        ",
    );
    let literal = canonical(&words("cluster protect -- off")).unwrap();
    assert!(args::parse(&literal).is_err());
}

#[test]
fn unsupported_commands_are_recognised_with_their_arguments() {
    for (line, expected) in [
        ("env workers prod AUTO", "env workers"),
        ("env prod newrelic --newrelic-licence K", "env newrelic"),
        ("env sectionio prod URL USER PASS", "env sectionio"),
        ("log delete --environment prod", "log delete"),
        ("rack params set A=1", "rack params set"),
        ("help rack update", "rack update"),
        ("ssl update web:443 shop", "ssl update"),
        ("updates apply prod mysql", "updates"),
    ] {
        let actual = canonical(&words(line));
        assert!(
            matches!(actual, Err(SyntaxError::Unsupported { command, .. }) if command == expected),
            "{line}: {actual:?}"
        );
    }
}

#[test]
fn every_verb_of_env_exists_or_is_unsupported() {
    let environments = COMMANDS.find_subcommand("envs").unwrap();
    for verb in &*ENVIRONMENT_VERBS {
        let exists = environments.find_subcommand(verb.word).is_some();
        let is_unsupported = refuse_unsupported(&["env", verb.word]).is_err();
        assert_ne!(exists, is_unsupported, "{}", verb.word);
    }
}

#[test]
fn unsupported_commands_do_not_exist_and_their_hints_parse() {
    let sample = |word: String| match word.as_str() {
        "ENV" => "prod".to_owned(),
        "N" => "3".to_owned(),
        _ => word,
    };
    for (commands, _, hint) in UNSUPPORTED {
        for command in commands.split('|') {
            let mut path = command.split(' ');
            let found = path.try_fold(&*COMMANDS, |parent, word| parent.find_subcommand(word));
            assert!(found.is_none(), "{command} exists");
        }
        let Some((_, suggestion)) = hint.split_once(": fleet ") else {
            continue;
        };
        let typed = Vec::from_iter(words(suggestion).into_iter().map(sample));
        // clap also returns a help page as an error.
        let parsed = args::parse(&canonical(&typed).expect(hint));
        assert!(!parsed.is_err_and(|it| it.use_stderr()), "{hint}");
    }
}

#[test]
fn global_flags_are_accepted_in_any_position() {
    check(
        "
        -a shop env prod load 8ef9d2f      => --app=shop envs load prod 8ef9d2f
        env -a shop prod load 8ef9d2f      => --app=shop envs load prod 8ef9d2f
        env prod -ashop load 8ef9d2f -w    => --app=shop --wait envs load prod 8ef9d2f
        env prod load --app=shop 8ef9d2f   => --app=shop envs load prod 8ef9d2f
        env prod load 8ef9d2f -o json      => --output=json envs load prod 8ef9d2f
        env load 8ef9d2f -e qa             => --env=qa envs load qa 8ef9d2f
        env load qa 8ef9d2f -e qa          => --env=qa envs load qa 8ef9d2f
        env -e qa describe                 => --env=qa envs describe qa
        env describe -e load               => --env=load envs describe load
        env autoscaling desired 4 -e qa    => --env=qa envs autoscaling desired qa 4
        env autoscaling limits 2 4 -e qa   => --env=qa envs autoscaling limits qa 2 4
        env autoscaling thresholds 20 80 -e qa => --env=qa envs autoscaling thresholds qa 20 80
        env autoscaling describe -e qa     => --env=qa envs autoscaling describe qa
        env autoscaling targets --cpu 70 -e qa => --env=qa envs autoscaling targets qa --cpu 70
        env protected ON -e qa             => --env=qa envs protected qa ON
        env list --stale --stale           => --stale envs list
        ps --timeout 5 -e qa               => --timeout=5 --env=qa ps
        release create -m -w HEAD          => release create -m -w HEAD
        env set A=1 -- -a                  => vars set A=1 -- -a
        ",
    );
}

#[test]
fn forms_of_other_commands_and_of_help() {
    check(
        "
        ''                         => ! no command \"\"
        apps                       => apps list
        apps create shop           => apps create shop
        release                    => release list
        release create HEAD -m hi  => release create HEAD -m hi
        release destroy 8ef9d2f    => release destroy 8ef9d2f
        build . -d -w              => build . -d -w
        deploy -m convox.yml src   => deploy -m convox.yml src
        key                        => key list
        key add N                  => key add N
        registries                 => registries list
        registry add host -u me    => registries add host -u me
        builds                     => builds list
        builds logs BABCDEFGHI     => builds logs BABCDEFGHI
        releases --limit 3         => releases list --limit 3
        releases promote           => releases promote
        releases create-from --build-from RABCDEFGHI --env-from active => releases create-from --build-from RABCDEFGHI --env-from active
        apps cancel -e qa          => --env=qa apps cancel
        apps lock shop             => apps lock shop
        scale                      => scale
        scale web --count 3 -w     => --wait scale web --count 3
        restart                    => restart
        rollback 8ef9d2f           => releases rollback 8ef9d2f
        services                   => services list
        services restart web       => services restart web
        ps -s web                  => ps -s web
        run web ls -l --detach     => run web --detach -- ls -l
        ps stop web-3 -w           => --wait ps stop web-3
        cert                       => cert list
        cert add shop              => cert add shop
        cert add --cert a.pem --key k.pem shop --force => cert add --cert a.pem --key k.pem shop --force
        cert add --acme --directory https://ca.test --email a@b.c shop => cert add --acme --directory https://ca.test --email a@b.c shop
        cert show self-signed      => cert show self-signed
        cert remove shop           => cert remove shop
        config                     => config show
        config default-env         => config default-env
        config default-env qa      => config default-env qa
        node                       => node list
        nodes list                 => node list
        node drain b               => node drain b
        node labels set b zone=a   => node labels set b zone=a
        node join 10.0.0.1:7400    => node join 10.0.0.1:7400
        cluster                    => cluster status
        cluster ca show            => cluster ca show
        cluster ca rotate          => cluster ca rotate
        node token create --role worker --ttl 5m --uses 3 => node token create --role worker --ttl 5m --uses 3
        node token list            => node token list
        node token revoke abcd     => node token revoke abcd
        racks                      => context list
        switch home                => context use home
        events -f                  => events -f
        log                        => log list
        log list prod active       => log list prod active
        logs -s web --since 10m => logs -s web --since 10m
        env prod logs --keep 7d => envs logs prod --keep 7d
        log view prod active autoscaling-logs -f => log view prod active autoscaling-logs -f
        log view --start-time 2026-01-01T00:00:00+0000 prod 8ef9d2f autoscaling-logs => log view --start-time 2026-01-01T00:00:00+0000 prod 8ef9d2f autoscaling-logs
        version                    => version
        help env load              => env load --help
        help racks                 => context list --help
        help switch                => context use --help
        help nodes                 => node --help
        help vars set              => vars set --help
        help                       => --help
        env --help                 => env --help
        env load --help            => envs load --help
        env prod load --help       => envs load prod --help
        env autoscaling --help     => envs autoscaling --help
        completion bash            => completion bash
        ",
    );
}

#[test]
fn wrong_env_arguments_get_a_hint() {
    let cases = [
        (
            "env autoscaling rates prod 1",
            "usage: fleet env autoscaling rates ENV REMOVE ADD",
        ),
        (
            "env load 8ef9d2f",
            "which environment? usage: fleet env load ENV RELEASE",
        ),
        (
            "env load 8ef9d2f prod",
            "the environment comes first: fleet env load ENV RELEASE",
        ),
        ("env load prod", "usage: fleet env load ENV RELEASE"),
        ("env activate", "usage: fleet env activate ENV RELEASE"),
        ("env prod list", "usage: fleet env list"),
        ("env describe prod qa", "usage: fleet env describe ENV"),
        ("env FOO=bar", "to set a variable: fleet env set FOO=..."),
        (
            "env create active",
            "it looks like a release; environments come first: fleet env ENV VERB",
        ),
        ("env create load", "it is a reserved word"),
    ];
    for (line, hint) in cases {
        let actual = canonical(&words(line));
        let error = actual.expect_err(line);
        assert_eq!(error.hint().as_deref(), Some(hint), "{line}: {error}");
    }
}

#[test]
fn errors_do_not_repeat_text_after_an_equals_sign() {
    for line in [
        "env PASSWORD=s3cret",
        "env PASSWORD=s3cret TOKEN=s3cret",
        "env PASSWORD=s3cret st",
        "env prod PASSWORD=s3cret",
        "env st PASSWORD=s3cret",
        "env get PASSWORD TOKEN=s3cret",
        "envs PASSWORD=s3cret",
        "PASSWORD=s3cret",
    ] {
        let error = canonical(&words(line)).expect_err(line);
        let message = format!("{error} {:?}", error.hint());
        assert!(!message.contains("s3cret"), "{line}: {message}");
    }
}

#[test]
fn two_environments_or_an_env_flag_without_a_value_are_refused() {
    for line in [
        "env prod load 8ef9d2f -e qa",
        "env load prod 8ef9d2f -e qa",
        "env prod -e qa",
        "env prod set A=1 -e qa",
        "env describe prod -e qa",
        "env recycling prod ON -e qa",
        "env autoscaling desired prod 4 -e qa",
        "env autoscaling thresholds prod 20 80 -e qa",
        "env create dev -e qa",
    ] {
        let actual = canonical(&words(line));
        assert!(
            matches!(actual, Err(SyntaxError::TwoEnvironments { .. })),
            "{line}: {actual:?}"
        );
    }
    let twice = canonical(&words("ps -e qa -e prod"));
    assert!(
        matches!(twice, Err(SyntaxError::FlagTwice { .. })),
        "{twice:?}"
    );
    let valueless = canonical(&words("ps -e"));
    assert_eq!(
        valueless,
        Err(SyntaxError::FlagWithoutValue { flag: "--env" })
    );
}
