//! Validates assignments and fills in their defaults. An assignment is the control plane's
//! description of one frontend that this node must run.

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use fleet_images::ImageConfig;
use fleet_model::{
    process::assignment::{Assignment, CheckKind, HealthCheck, RepeatedCheck},
    rules::images::source_path,
};

/// The defaults of a health check. They equal those of the manifest.
pub(crate) const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const DEFAULT_CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// The default time from its start within which a frontend must pass its health check.
pub(crate) const START_DEADLINE: Duration = Duration::from_secs(60);

/// The lowest interval and timeout of a startup or liveness check. Zero would cause a busy loop, or
/// a check that always fails.
const MIN_DURATION: Duration = Duration::from_millis(10);

/// Why an assignment or a build request cannot be executed. The message is reported to the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValidationError {
    #[error("the assignment is invalid: {0}")]
    Encoding(#[from] fleet_wire::Error),
    #[error("assignment has no {0}")]
    Missing(&'static str),
    #[error("health path {0:?} is not a path on the frontend itself")]
    HealthPath(String),
    #[error("the host names {0:?} of a link are invalid")]
    LinkHosts(Vec<String>),
    #[error("variable name {0:?} cannot be passed to a process")]
    VariableName(String),
    #[error("value of variable {0} contains a NUL byte")]
    VariableValue(String),
    #[error("the image configuration is invalid: {0}")]
    Image(#[from] fleet_images::ConfigError),
    #[error("mount path {0:?} must be absolute and must not contain \"..\"")]
    MountPath(String),
    #[error("build.path {0:?} is outside the source")]
    Directory(String),
    #[error("build.path {0:?} of {1} is outside the source")]
    BuildPath(String, String),
}

pub(crate) fn validate(mut assignment: Assignment) -> Result<Assignment, ValidationError> {
    check_variables(&assignment.variables)?;
    if assignment.command.is_none() && assignment.image.is_none() {
        return Err(ValidationError::Missing("command"));
    }
    for image in assignment.image.iter().chain(&assignment.init_image) {
        ImageConfig::parse(image.config.as_bytes())?;
    }
    assignment.directory = source_path(&assignment.directory)
        .ok_or(ValidationError::Directory(assignment.directory))?;
    let destinations = assignment.destinations.iter().map(|it| &it.hosts);
    let aliases = Some(&assignment.aliases).filter(|names| !names.is_empty());
    if let Some(hosts) = destinations.chain(aliases).find(|it| !are_valid_hosts(it)) {
        return Err(ValidationError::LinkHosts(hosts.clone()));
    }
    let has_port = assignment.wants_port || assignment.health.port.is_some();
    if let Some(mount) = assignment.mounts.iter().find(|it| !is_mount_path(&it.path)) {
        return Err(ValidationError::MountPath(mount.path.clone()));
    }
    validate_health(&mut assignment.health, has_port)?;
    for check in [&mut assignment.liveness, &mut assignment.startup] {
        // Liveness and startup checks work only over the network. Drop one that has no port or is
        // of another kind.
        check.take_if(|check| {
            let has_port = assignment.wants_port || check.port.is_some();
            !has_port || matches!(check.kind, CheckKind::Uptime | CheckKind::Command)
        });
        check.as_mut().map(validate_repeated).transpose()?;
    }
    Ok(assignment)
}

/// Whether the host names of a link can be written to `/etc/hosts`.
fn are_valid_hosts(hosts: &[String]) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_valid = |host: &String| !host.is_empty() && host.bytes().all(is_allowed);
    !hosts.is_empty() && hosts.iter().all(is_valid)
}

pub(crate) fn check_variables(variables: &BTreeMap<String, String>) -> Result<(), ValidationError> {
    for (name, value) in variables {
        if name.is_empty() || name.contains(['=', '\0', '\n']) {
            return Err(ValidationError::VariableName(name.clone()));
        }
        if value.contains('\0') {
            return Err(ValidationError::VariableValue(name.clone()));
        }
    }
    Ok(())
}

fn is_mount_path(path: &str) -> bool {
    path.starts_with('/') && !path.contains('\0') && path.split('/').all(|name| name != "..")
}

fn validate_health(check: &mut HealthCheck, has_port: bool) -> Result<(), ValidationError> {
    match check.kind {
        CheckKind::Http => validate_path(&mut check.path)?,
        CheckKind::Command => check.retries = check.retries.max(1),
        CheckKind::Uptime | CheckKind::Tcp | CheckKind::Grpc => {}
    }
    // Only a command can check a frontend that has no port. `Uptime` means no check: the frontend
    // is healthy after it has run for a moment.
    if !has_port && check.kind != CheckKind::Command {
        check.kind = CheckKind::Uptime;
    }
    for (value, default) in [
        (&mut check.interval, DEFAULT_CHECK_INTERVAL),
        (&mut check.timeout, DEFAULT_CHECK_TIMEOUT),
        (&mut check.start_deadline, START_DEADLINE),
    ] {
        if value.is_zero() {
            *value = default;
        }
    }
    Ok(())
}

fn validate_repeated(check: &mut RepeatedCheck) -> Result<(), ValidationError> {
    if check.kind == CheckKind::Http {
        validate_path(&mut check.path)?;
    }
    check.interval = check.interval.max(MIN_DURATION);
    check.timeout = check.timeout.max(MIN_DURATION);
    check.success_threshold = check.success_threshold.max(1);
    check.failure_threshold = check.failure_threshold.max(1);
    Ok(())
}

/// A check always connects to the frontend's own address. This rejects paths that would break the
/// request line or name another authority.
fn validate_path(path: &mut String) -> Result<(), ValidationError> {
    if path.is_empty() {
        path.push('/');
    }
    let visible = path.bytes().all(|byte| byte.is_ascii_graphic());
    if visible && path.starts_with('/') && !path.starts_with("//") && path.len() <= 1024 {
        Ok(())
    } else {
        Err(ValidationError::HealthPath(path.clone()))
    }
}
