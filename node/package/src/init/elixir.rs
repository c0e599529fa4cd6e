//! Phoenix and Plug. The app runs with Mix, so that its tasks, such as migrations, work too.

use super::{directory::Directory, package_json::with_assets, patterns::capture, stack::Stack};
use crate::error::Result;

const DEFAULT_MINOR: u32 = 18;

pub(super) fn examine(directory: &Directory, _: &str) -> Result<Option<Stack>> {
    // An umbrella project has its dependencies in those of its apps.
    let mix: String = directory
        .named("mix.exs")
        .map(|it| directory.text(it))
        .collect();
    let uses = |names: &str| capture(&format!(r"\{{\s*:({names}),"), &mix).is_some();
    let lowest = capture(r#"elixir:\s*"[~>= ]*1\.([0-9]+)"#, &mix).and_then(|it| it.parse().ok());
    let version = directory.version(&[], &["elixir"], 2)?;
    // Since 1.15, Mix hides the parts of OTP that older packages use without declaring them.
    let is_old = capture(r#":phoenix, *"~> *(1\.[0-6]\.)"#, &mix).is_some();
    let suitable = if is_old { 14 } else { DEFAULT_MINOR };
    let version = version.unwrap_or_else(|| format!("1.{}", suitable.max(lowest.unwrap_or(0))));
    let command = match uses("phoenix") {
        true => Ok("phx.server"),
        false if uses("bandit|cowboy|plug_cowboy") => Ok("run --no-halt"),
        false => Err("mix.exs has neither Phoenix, Bandit nor Cowboy".to_owned()),
    };
    let command = command.map(|task| Some(format!("mix {task} --no-compile")));
    let mut stack =
        Stack::new(format!("mix.exs: Elixir {version}"), command).with("version", version);
    stack.ignored = "_build\ndeps\n";
    stack.migration = uses("ecto_sql").then(|| "mix ecto.migrate".into());
    if uses("phoenix") {
        stack.generated.push(("SECRET_KEY_BASE", None));
        stack = match mix.contains("\"assets.deploy\"") {
            true => stack.with("digest", "RUN mix assets.deploy"),
            false => stack.with("digest", "RUN mix phx.digest"),
        };
    }
    if directory.is_heroku_deploy && directory.text("config/runtime.exs").contains("PHX_HOST") {
        stack.settings.defaults.push("PHX_HOST".into());
        stack.notes.push("PHX_HOST must be set to the app's domain, because Phoenix refuses WebSockets from other origins".into());
    }
    with_assets(stack, directory, "assets/").map(Some)
}
