//! The `fleet resources` and `fleet database` commands work with PostgreSQL, Redis, MySQL, MariaDB and
//! Memcached, whether these run from container images or from packages installed on the node.
//!
//! `fleet exec` reaches the resource `main` as `resource-main`.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::{Cli, Output};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, DEADLINE, Project, Registry};
use fleet_cluster_tests::programs::run;
use fleet_cluster_tests::terminal::Terminal;
use fleet_cluster_tests::{faults, wait};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::isolated;

const POSTGRES_AND_REDIS: [&str; 2] = ["postgres:17", "redis:7.2"];
const MARIADB_AND_MEMCACHED: [&str; 2] = ["mariadb:11.4", "memcached:1.6"];

#[derive(Clone, Copy)]
enum Runtime {
    Images,
    Packages,
}

#[test]
#[ignore = "long"]
fn postgres_and_redis_from_images() -> Result<()> {
    scenario(Runtime::Images, POSTGRES_AND_REDIS, postgres_and_redis)
}

#[test]
#[ignore = "long"]
fn postgres_and_redis_from_packages() -> Result<()> {
    scenario(Runtime::Packages, POSTGRES_AND_REDIS, postgres_and_redis)
}

#[test]
#[ignore = "long"]
fn mariadb_and_memcached_from_images() -> Result<()> {
    scenario(
        Runtime::Images,
        MARIADB_AND_MEMCACHED,
        mariadb_and_memcached,
    )
}

#[test]
#[ignore = "long"]
fn mariadb_and_memcached_from_packages() -> Result<()> {
    scenario(
        Runtime::Packages,
        MARIADB_AND_MEMCACHED,
        mariadb_and_memcached,
    )
}

#[test]
#[ignore = "long"]
fn mysql_and_memcached_from_images() -> Result<()> {
    scenario(
        Runtime::Images,
        ["mysql:8.4", "memcached:1.6"],
        async |cluster, app| {
            mariadb_and_memcached(cluster, app).await?;
            let objects = "DROP DATABASE app; CREATE DATABASE app; USE app; CREATE TABLE a (n int);
            CREATE FUNCTION f(n int) RETURNS int RETURN n + 1; CREATE VIEW v AS SELECT f(n) FROM a;
            CREATE TRIGGER t BEFORE INSERT ON a FOR EACH ROW SET NEW.n = 41 + @@log_bin;
            CREATE PROCEDURE p() INSERT INTO a VALUES (0);";
            console(app, "main", objects).await?;
            app.cli.line("resources export main -f objects.sql").await?;
            app.cli.line("snapshot create --name objects").await?;
            for line in [
                "resources import main -f objects.sql",
                "snapshot restore objects --no-confirm",
            ] {
                app.cli.line(line).await?;
                let rows = console(app, "main", "CALL p(); SELECT * FROM v;").await?;
                ensure!(rows == "f(n)\n42\n", "{line}: {rows}");
            }
            Ok(())
        },
    )
}

async fn postgres_and_redis(cluster: &mut Cluster, app: &Project) -> Result<()> {
    let cli = &app.cli;
    export_and_import(app).await?;
    cli.expect_failure(
        1,
        &["already exists", "--replace"],
        &["resources", "import", "main", "-f", "main.sql"],
    )
    .await?;

    foreign_postgres_dumps(app).await?;
    for (script, expected) in [
        ("\\c other\nDROP TABLE notes;", "line 1 connects"),
        ("DROP TABLE notes;\nROLLBACK;", "line 2 would end"),
    ] {
        let refused = with_input(app, script, &["resources", "import", "main"]).await?;
        ensure!(refused.stderr.contains(expected), "{refused}");
    }
    in_main(app, "PGSSLMODE=require psql -h 127.0.0.1 -c SELECT").await?;
    let settings =
        "SHOW shared_buffers; SHOW max_connections; ALTER SYSTEM SET max_connections = 61;";
    let settings = console(app, "main", settings).await?;
    ensure!(
        settings.contains("100MB") && settings.contains("60"),
        "{settings}"
    );
    console(app, "cache", "CONFIG SET maxmemory-policy volatile-lru").await?;

    let mut terminal = Terminal::spawn(cli.command(&["resources", "console", "main"])?, 24, 80)?;
    terminal.expect("app=#").await?;
    terminal.press("\\q\r").await?;
    ensure!(terminal.exit_code().await? == Some(0));

    // The server must ask for the password, although the connection comes from its loopback device.
    // The request is a PostgreSQL StartupMessage for the user `app`. In the reply, `R` is an
    // authentication request, and method 0 would mean that no password is needed.
    let startup = b"\0\0\0\x12\0\x03\0\0user\0app\0\0";
    let reply: [u8; 9] = through_proxy(cli, "main", startup).await?;
    ensure!(
        matches!(reply, [b'R', .., method] if method != 0),
        "{reply:?}"
    );
    ensure!(&through_proxy::<7>(cli, "cache", b"PING\r\n").await? == b"-NOAUTH");

    console(app, "cache", "SET exported 1").await?;
    cli.ok(&["resources", "export", "cache", "-f", "cache.rdb"])
        .await?;
    console(app, "cache", "SET later 1").await?;
    let import = |file| ["resources", "import", "cache", "--replace", "-f", file];
    cli.expect_failure(1, &["not a complete RDB file"], &import("main.sql"))
        .await?;
    cli.ok(&import("cache.rdb")).await?;

    // As CONFIG REWRITE records the modules that the entrypoint of Redis 8 has loaded.
    let record = "echo loadmodule /search.so >>$FLEET_MOUNT_RESOURCE/data/redis.conf";
    cli.ok(&["exec", "resource-cache", record]).await?;
    for resource in ["cache", "main"] {
        cli.ok(&["resources", "rotate", resource]).await?;
    }
    power_cycle(cluster, app).await?;
    ensure!(console(app, "cache", "KEYS *").await? == "exported\n");
    let settings = "CONFIG GET maxmemory\nCONFIG GET maxmemory-policy";
    let settings = console(app, "cache", settings).await?;
    ensure!(
        settings == "maxmemory\n37748736\nmaxmemory-policy\nvolatile-lru\n",
        "{settings}"
    );
    ensure!(
        console(app, "main", "SHOW max_connections;")
            .await?
            .contains("61")
    );

    // Simulates an interrupted initialisation. fleet creates a database in `staging` and renames
    // that directory to `data` when it is complete. `$FLEET_MOUNT_RESOURCE` is the resource's
    // volume.
    let interrupt = "cd $FLEET_MOUNT_RESOURCE && mv data staging && rm -r staging/global";
    // Ignore the exit code: the server may exit before this command ends.
    cli.run(&["exec", "resource-main", interrupt]).await?;
    cli.ok(&["database", "reboot", "prod", "--wait"]).await?;
    console(app, "main", "CREATE TABLE notes (id int);")
        .await
        .map(drop)
}

async fn mariadb_and_memcached(cluster: &mut Cluster, app: &Project) -> Result<()> {
    export_and_import(app).await?;
    foreign_mysql_dumps(app).await?;
    let qualified = "CREATE USER reader;\nCREATE TABLE `shop`.`notes` (text char(5) PRIMARY KEY);
        CREATE TABLE shop.uses (text char(5), FOREIGN KEY (text) REFERENCES `shop`.`notes` (text));
        INSERT INTO shop.notes VALUES ('first');\nINSERT INTO shop.uses VALUES ('first');";
    let imported = with_input(
        app,
        qualified,
        &["resources", "import", "main", "--replace"],
    )
    .await?;
    ensure!(imported.code == 0, "{imported}");
    let stats = console(app, "cache", "stats settings\n").await?;
    ensure!(stats.contains(&format!("maxbytes {}", 38 << 20)), "{stats}");
    // `$FLEET_SCRIPT` defines fleet's shell functions for the resource; `log_in` runs a query.
    let login_without_password = "FLEET_PASSWORD= bash -c 'eval \"$FLEET_SCRIPT\"; log_in >&2'";
    app.cli
        .expect_failure(
            1,
            &["Access denied"],
            &["exec", "resource-main", login_without_password],
        )
        .await?;

    ensure!(console(app, "cache", "set key 0 0 1\nx\n").await? == "STORED\n");
    ensure!(&through_proxy::<9>(&app.cli, "cache", b"get key\r\n").await? == b"VALUE key");
    app.cli
        .expect_failure(1, &["has no export"], &["resources", "export", "cache"])
        .await?;
    let rotate = |name| ["resources", "rotate", name];
    app.cli
        .expect_failure(3, &["has no password"], &rotate("cache"))
        .await?;
    console(app, "main", "ALTER USER root@'%' IDENTIFIED BY 'other';").await?;
    wait::until_within("the problem", DEADLINE, async || {
        ensure!(
            app.cli
                .line("status")
                .await?
                .contains("fleet resources rotate main")
        );
        Ok(())
    })
    .await?;
    app.cli.ok(&rotate("main")).await?;
    power_cycle(cluster, app).await
}

/// A row whose lines are statements that an import changes.
const STATEMENTS: &str =
    "first\nCOMMIT;\nUSE shop;\nCREATE DATABASE shop;\nGRANT ALL ON notes TO keeper;\n";

async fn foreign_postgres_dumps(app: &Project) -> Result<()> {
    let fill = format!(
        "CREATE ROLE keeper; CREATE DATABASE shop OWNER keeper;\n\\connect shop\nSET ROLE keeper;
        CREATE TABLE notes (text text PRIMARY KEY); INSERT INTO notes VALUES ('{STATEMENTS}');
        CREATE FUNCTION one() RETURNS int BEGIN ATOMIC SELECT 1; END;"
    );
    let dumps = [
        "",
        "--clean --inserts",
        "--clean --create -Z1",
        "-Fc",
        // This format needs /tmp, which a plain process cannot write.
        "$(in_image && echo -Ft)",
    ];
    let dumps = dumps.map(|options| format!("pg_dump {options} shop"));
    foreign_dumps(app, &fill, &dumps, "DROP DATABASE shop; DROP ROLE keeper;").await
}

async fn foreign_mysql_dumps(app: &Project) -> Result<()> {
    let fill = format!(
        "CREATE USER keeper@'%'; GRANT ALL ON *.* TO keeper@'%'; CREATE DATABASE shop; USE shop;
        CREATE TABLE texts (text text); INSERT INTO texts VALUES ('{STATEMENTS}');
        CREATE DEFINER = keeper@'%' VIEW notes AS SELECT * FROM texts;"
    );
    let dumps = [
        "shop",
        "--databases shop --skip-comments",
        "--databases shop | gzip",
    ];
    let dumps = dumps.map(|options| format!("connect $(program mariadb-dump mysqldump) {options}"));
    foreign_dumps(
        app,
        &fill,
        &dumps,
        "DROP DATABASE shop; DROP USER keeper@'%';",
    )
    .await
}

/// Imports the dumps that `commands` write of the database that `fill` creates and `remove` drops.
async fn foreign_dumps(app: &Project, fill: &str, commands: &[String], remove: &str) -> Result<()> {
    console(app, "main", fill).await?;
    let mut dumps = Vec::new();
    for command in commands {
        let text = in_main(app, &format!("{command} | od -An -v -tu1")).await?;
        let bytes = text.split_whitespace().map(str::parse);
        dumps.push(bytes.collect::<Result<Vec<u8>, _>>()?);
    }
    console(app, "main", remove).await?;
    let import = async |dump: &[u8]| {
        std::fs::write(app.dir.join("dump"), dump)?;
        let arguments = ["resources", "import", "main", "--replace", "-f", "dump"];
        app.cli.run(&arguments).await
    };
    let count =
        format!("SELECT concat('rows: ', count(*)) FROM notes WHERE text = '{STATEMENTS}';");
    for (command, dump) in commands.iter().zip(&dumps) {
        let whole = import(dump).await?;
        ensure!(whole.code == 0, "{command}: {whole}");
        for unusable in [
            &dump[..dump.len() / 2],
            b"CREATE TABLE a (a int);\nCOMMIT;\nwrong;",
            b"BEGIN WORK;\nCREATE TABLE a (a int);\n  COMMIT WORK;\nwrong;",
            b"CREATE TABLE a (a int); COMMIT; wrong;",
            b"DELETE FROM app.stored;\nwrong;",
        ] {
            let refused = import(unusable).await?;
            ensure!(
                refused.stderr.contains("nothing was changed"),
                "{command}: {refused}"
            );
        }
        ensure!(
            console(app, "main", &count).await?.contains("rows: 1"),
            "{command}"
        );
    }
    Ok(())
}

/// Runs a line of bash beside the server of `main`, with the functions and variables of its script.
async fn in_main(app: &Project, line: &str) -> Result<String> {
    let line = format!(r#"eval "$FLEET_SCRIPT"; {line}"#);
    let arguments = ["exec", "resource-main", "--", "bash", "-c", &line];
    Ok(app.cli.ok(&arguments).await?.stdout)
}

/// Leaves the table `notes` with the row `first`, and its export in `main.sql`.
async fn export_and_import(app: &Project) -> Result<()> {
    let cli = &app.cli;
    let script = "CREATE TABLE notes (text text);\nINSERT INTO notes VALUES ('first');\n\
                  SELECT missing;\nINSERT INTO notes VALUES ('after the error');";
    let failed = with_input(app, script, &["database", "connect", "prod"]).await?;
    ensure!(
        failed.code != 0 && failed.stderr.contains("missing"),
        "{failed}"
    );

    cli.ok(&["resources", "export", "main", "-f", "main.sql"])
        .await?;
    let export = std::fs::read_to_string(app.dir.join("main.sql"))?;
    ensure!(
        export.contains("first") && !export.contains("after the error"),
        "{export}"
    );
    let dump = cli.ok(&["database", "dump", "prod"]).await?;
    ensure!(
        dump.stdout.lines().count() == export.lines().count(),
        "{dump}"
    );
    cli.expect_failure(1, &["absent"], &["database", "dump", "prod", "absent"])
        .await?;

    // The export of a dropped database fails, and must not change the file of the earlier export.
    console(app, "main", "CREATE DATABASE other;").await?;
    let connect = ["database", "connect", "prod", "other"];
    ensure!(with_input(app, "DROP DATABASE app;", &connect).await?.code == 0);
    let files = images::entries(&app.dir).len();
    cli.expect_failure(1, &[], &["resources", "export", "main", "-f", "main.sql"])
        .await?;
    ensure!(std::fs::read_to_string(app.dir.join("main.sql"))? == export);
    ensure!(images::entries(&app.dir).len() == files);
    ensure!(
        with_input(app, "CREATE DATABASE app;", &connect)
            .await?
            .code
            == 0
    );
    cli.ok(&["resources", "import", "main", "-f", "main.sql"])
        .await?;

    console(app, "main", "INSERT INTO notes VALUES ('second');").await?;
    let replace = ["resources", "import", "main", "--replace"];
    let (truncated, _) = export.split_once("first").context("no row")?;
    let refused = with_input(app, truncated, &replace).await?;
    ensure!(
        refused.code == 1 && refused.stderr.contains("incomplete"),
        "{refused}"
    );
    ensure!(notes(app).await?.contains("second"));
    let replaced = with_input(app, &export, &replace).await?;
    ensure!(replaced.code == 0, "{replaced}");
    let rows = notes(app).await?;
    ensure!(rows.contains("first") && !rows.contains("second"), "{rows}");
    Ok(())
}

/// Kills all processes of the node, and waits until both resources run again and `main` has its
/// rows.
async fn power_cycle(cluster: &mut Cluster, app: &Project) -> Result<()> {
    faults::power_off(&cluster.nodes[0]).await?;
    cluster.nodes[0].start().await?;
    wait::until_within("the resources", DEADLINE, async || {
        console(app, "cache", "").await?;
        ensure!(notes(app).await?.contains("first"));
        Ok(())
    })
    .await
}

async fn notes(app: &Project) -> Result<String> {
    console(app, "main", "SELECT text FROM notes;").await
}

async fn console(app: &Project, resource: &str, input: &str) -> Result<String> {
    let output = with_input(app, input, &["resources", "console", resource]).await?;
    ensure!(output.code == 0, "{output}");
    Ok(output.stdout)
}

async fn with_input(app: &Project, input: &str, arguments: &[&str]) -> Result<Output> {
    app.write("input", input)?;
    app.cli
        .with_stdin(&app.dir.join("input"))
        .run(arguments)
        .await
}

/// Sends `request` through `resources proxy`, and returns the start of the reply.
async fn through_proxy<const N: usize>(
    cli: &Cli,
    resource: &str,
    request: &[u8],
) -> Result<[u8; N]> {
    let mut proxy = cli.spawn(&["resources", "proxy", resource, "-p", "0"])?;
    let mut lines = BufReader::new(proxy.stdout.take().context("no stdout")?).lines();
    let exchange = async {
        let line = lines.next_line().await?.context("the proxy has exited")?;
        let mut socket = TcpStream::connect(line.split(' ').nth(1).context("no address")?).await?;
        socket.write_all(request).await?;
        let mut reply = [0; N];
        socket.read_exact(&mut reply).await?;
        anyhow::Ok(reply)
    };
    let reply = tokio::time::timeout(DEADLINE, exchange).await?;
    proxy.kill().await?;
    reply
}

/// Deploys the resources `main` and `cache`, with the types of the two base images, and runs
/// `test`.
fn scenario(
    runtime: Runtime,
    bases: [&str; 2],
    test: impl AsyncFnOnce(&mut Cluster, &Project) -> Result<()>,
) -> Result<()> {
    if images::check_machine().is_ok() {
        images::base_image(bases[1])?;
    }
    let [main, cache] = bases.map(|base| base.split_once(':').map_or(base, |(name, _)| name));
    isolated(bases[0], async {
        let packages = tempfile::tempdir()?;
        let (mut cluster, _registry) = match runtime {
            Runtime::Images => {
                let cluster = Cluster::start(1).await?;
                let registry = Registry::start_mirror(&cluster, bases[0]).await?;
                registry.add_base(bases[1])?;
                (cluster, Some(registry))
            }
            Runtime::Packages => {
                install(&bases, packages.path())?;
                let settings = format!("resource_packages = '{main},{cache}'");
                (Cluster::start_configured(1, &settings).await?, None)
            }
        };
        let app = Project::create(&cluster, "notes").await?;
        let memory = if main == "mysql" { 800 } else { 400 };
        app.write(
            "fleet.yml",
            &format!(
                "resources:\n  \
                 main: {{type: {main}, options: {{mem: {memory}, settings: {{max_connections: 60}}}}}}\n  \
                 cache: {{type: {cache}, options: {{mem: 64}}}}\n\
                 services: {{web: {{command: sleep infinity, resources: [main, cache]}}}}\n"
            ),
        )?;
        app.deploy().await?;
        test(&mut cluster, &app).await?;
        // A killed PostgreSQL would leave its shared memory on the machine.
        cluster.nodes[0].stop().await?;
        cluster.end()
    })
}

/// Adds the Debian packages of base images to `/usr` of this mount namespace, so that the machine
/// needs no database servers.
fn install(bases: &[&str], directory: &std::path::Path) -> Result<()> {
    for base in bases {
        let files = images::entries(&images::base_image(base)?).into_iter();
        let layer = files.max_by_key(|file| file.metadata().map_or(0, |found| found.len()));
        let mut tar = Command::new("tar");
        run(tar
            .arg("-C")
            .arg(directory)
            .arg("-xf")
            .arg(layer.context("no layer")?)
            .arg("usr"))?;
    }
    let options = format!("lowerdir=/usr:{}/usr", directory.display());
    run(Command::new("mount").args(["-t", "overlay", "-o", &options, "overlay", "/usr"])).map(drop)
}
