//! Detects a Ruby app.

use super::{
    directory::Directory,
    install::{Install, copy, install_and_copy, without_match, without_paths},
    package_json::{self, Package, public_arguments},
    patterns::{capture, is_match, is_older, parse_version},
    stack::Stack,
};
use crate::error::Result;

/// Earlier images date from before 2017, when registries and root certificates were different.
const OLDEST_RUBY: &str = "2.4";
/// The first Rails that suits a later Ruby, and the Ruby for earlier ones.
const OLD_RAILS: [(&str, &str); 4] = [
    ("5.0", "2.4"),
    ("6.0", "2.6"),
    ("6.1", "2.7"),
    ("7.1", "3.1"),
];
/// Each of these shows that Rails has the task `assets:precompile`.
const ASSET_SETTINGS: [&str; 5] = [
    "config/initializers/assets.rb",
    "app/assets/config/manifest.js",
    "config/shakapacker.yml",
    "config/vite.json",
    "config/webpacker.yml",
];

pub(super) fn examine(directory: &Directory, file: &str) -> Result<Option<Stack>> {
    let gemfile = directory.read(file)?.unwrap_or_default();
    let lock = directory.text("Gemfile.lock");
    let has_gem = |name: &str| is_match(&format!(r#"(?m)^\s*gem ["']{name}["']"#), &gemfile);
    let ruby = version(directory, &gemfile, &lock)?;
    let is_rails = directory.has("bin/rails");
    let command = match directory.has("config.ru") {
        _ if is_rails => Ok("bundle exec rails server --port $PORT"),
        // Rack 3 has no `rackup`.
        true if has_gem("puma") => Ok("bundle exec puma --port $PORT"),
        true => Ok("bundle exec rackup --port $PORT"),
        false => Err("there is no config.ru".to_owned()),
    };
    let command = command.map(|command| Some(command.to_owned()));
    let mut stack = Stack::new(format!("Gemfile: Ruby {ruby}"), command).with("version", &ruby);
    if is_older(&ruby, OLDEST_RUBY) {
        stack.warnings.push(format!(
            "the image of Ruby {ruby} may be too old to be pulled or to install gems; use a later Ruby"
        ));
    }
    let mut installs = vec![Install {
        inputs: inputs(directory, &gemfile),
        run: "RUN bundle install".to_owned(),
    }];
    let has_assets = directory.first_existing(&ASSET_SETTINGS).is_some();
    if let Some(package) = Package::read(directory, "")?.filter(|_| has_assets) {
        installs.push(package.install(directory));
        stack = stack
            .with("node", package.toolchain())
            .with("arguments", public_arguments(directory));
    } else if lock.contains(" execjs (") {
        stack = stack.with("node", package_json::toolchain(package_json::DEFAULT_NODE));
    }
    if installs[0].inputs.is_ok() {
        // Bundler may have completed Gemfile.lock, which the second copy has replaced.
        stack = stack.with("check", "RUN bundle check || bundle install");
    }
    if has_assets {
        stack = stack.with(
            "build",
            "RUN SECRET_KEY_BASE=unused bundle exec rails assets:precompile",
        );
    }
    if is_rails {
        stack
            .generated
            .extend((!directory.is_heroku_deploy).then_some(("SECRET_KEY_BASE", None)));
        stack.ignored = "config/credentials/*.key\nconfig/master.key\n";
        if directory
            .code("enc")
            .any(|it| it.starts_with("config/credentials"))
        {
            stack.notes.push("if the app reads its credentials, set RAILS_MASTER_KEY, and SECRET_KEY_BASE to the value in them".into());
        }
    }
    if is_rails && directory.has("config/database.yml")
        || directory.has("db/schema.rb")
        || directory.has("db/structure.sql")
    {
        let has_tasks = is_rails && !is_match(r" railties \([34]\.", &lock);
        let program = if has_tasks { "rails" } else { "rake" };
        stack.migration = Some(format!("bundle exec {program} db:migrate"));
    }
    Ok(Some(stack.with("install", install_and_copy(&installs))))
}

fn version(directory: &Directory, gemfile: &str, lock: &str) -> Result<String> {
    let for_rails = || {
        let rails = capture(r"(?m)^    railties \(([0-9.]+)", lock)?;
        let row = OLD_RAILS.into_iter().find(|it| is_older(rails, it.0))?;
        Some(row.1.to_owned())
    };
    Ok(directory
        .version(&[".ruby-version"], &["ruby"], 3)?
        .or_else(|| parse_version(lock.split_once("RUBY VERSION")?.1, 3))
        .or_else(|| parse_version(capture(r#"(?m)^ruby ["'][~> ]*([0-9.]+)"#, gemfile)?, 3))
        .or_else(for_rails)
        // These predate Ruby 3, which also dropped the web server that Rack falls back to.
        .or_else(|| is_match(r"(?m)^    rack \((1|2\.[01])\.", lock).then(|| "2.6".to_owned()))
        .unwrap_or_else(|| "3".to_owned()))
}

fn inputs(directory: &Directory, gemfile: &str) -> Result<String, String> {
    // A Gemfile is a program, and can read any file.
    let reads_files = r#"\b(gemspec|eval_gemfile|require_relative|File|Dir|IO|Pathname|path)\b|^(require|load)\b|\bfile:\s*['"][^.]"#;
    without_match("Gemfile", gemfile, reads_files)?;
    without_paths(directory, &[".bundle/config", "vendor/cache"])?;
    let optional = ["Gemfile.lock", ".ruby-version", ".tool-versions"];
    Ok(copy(directory, "Gemfile", &optional))
}

/// Returns the path of the health check that Rails provides, if the app has a route to it.
pub(super) fn health_path(directory: &Directory) -> Result<Option<String>> {
    let routes = directory.read("config/routes.rb")?.unwrap_or_default();
    // A route with more indentation is in a scope, which changes its path.
    let pattern = r#"(?m)^ {0,2}get[ (]+["']/?([\w/-]+)["'][^#\n]*["']rails/health#show"#;
    Ok(capture(pattern, &routes).map(|path| format!("/{path}")))
}
