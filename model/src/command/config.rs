//! Sets the content of configs.

use std::sync::Arc;

use super::{Code, Detail, Rejection, settings};
use crate::{
    State,
    cluster::event,
    ids::EnvironmentKey,
    manifest::{MAX_CONFIG_BYTES, is_storage_id},
    rules::reference,
};

/// The maximum number of configs that are set in an environment.
const MAX_CONFIGS: usize = 32;

/// Sets the content of a config. `None` unsets it, so that the manifest's value applies again.
pub(super) fn set(
    state: &mut State,
    key: &EnvironmentKey,
    id: &str,
    content: Option<Arc<str>>,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let mut configs = reference::environment(state, key)?.settings.configs.clone();
    if !is_storage_id(id) {
        let message = "the id of a config must be 1 to 63 letters, digits, dashes, dots or \
                       underscores";
        return Err(Rejection::new(Code::InvalidName, message));
    }
    let message = match content {
        Some(content) if content.len() > MAX_CONFIG_BYTES => {
            let bytes = content.len();
            let message = format!("config {id} has {bytes} bytes; the limit is {MAX_CONFIG_BYTES}");
            return Err(Rejection::new(Code::LimitReached, message));
        }
        Some(content) => {
            configs.insert(id.to_owned(), content);
            format!("config {id} set")
        }
        None if configs.remove(id).is_some() => format!("config {id} unset"),
        None => {
            let (kind, ids) = (format!("config of {key}"), configs.keys());
            let ids = ids.map(String::as_str);
            return Err(Rejection::unknown(Code::UnknownConfig, &kind, id, ids));
        }
    };
    if configs.len() > MAX_CONFIGS {
        let message = format!("an environment can have at most {MAX_CONFIGS} configs");
        let hint = "remove one: fleet config unset ID";
        return Err(Rejection::new(Code::LimitReached, message).hint(hint));
    }
    super::fallback::keep_config(state, key, id);
    settings::change(state, key, |settings| settings.configs = configs)?;
    let event = event::environment::config_changed(id, message);
    settings::record(state, key, event, actor);
    Ok(Detail::Done)
}
