//! Decodes and validates build orders: the control plane's requests to run a build on this node.

use fleet_model::{
    manifest::interpolated,
    process::assignment::{BuildOrder, ImageInput},
    rules::images::source_path,
};
use fleet_wire::Wire as _;

use crate::{
    assignment::{ValidationError, check_variables},
    build_runtime::BuildKey,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AssignedBuild {
    pub(crate) key: BuildKey,
    /// The validated order, or the reason why the build fails.
    pub(crate) order: Result<BuildOrder, String>,
}

impl AssignedBuild {
    /// Returns `None` for an order without a valid id, for which no result can be reported.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let order = BuildOrder::decode(bytes).map_err(ValidationError::from);
        Some(Self {
            key: BuildKey::decode(bytes).ok()?,
            order: order.and_then(validate).map_err(|error| error.to_string()),
        })
    }
}

fn validate(mut order: BuildOrder) -> Result<BuildOrder, ValidationError> {
    for image in &mut order.images {
        let services = image.services.join(", ");
        if let Some(ImageInput::Dockerfile(dockerfile)) = &mut image.input {
            check_variables(&dockerfile.args)?;
            normalise(&mut dockerfile.context, &services)?;
            normalise(&mut dockerfile.file, &services)?;
        }
    }
    for command in &mut order.commands {
        normalise(&mut command.path, &command.service)?;
        // Environment variables belong to releases, not to builds. `${NAME}` in these arguments
        // therefore expands to nothing, so a build cannot leak a secret through it.
        for value in command.arguments.values_mut() {
            *value = interpolated(value, |_| None);
        }
        check_variables(&command.arguments)?;
    }
    Ok(order)
}

/// Normalises a path, and rejects one that is outside the source directory. `service` is only used
/// in the error.
fn normalise(path: &mut String, service: &str) -> Result<(), ValidationError> {
    let outside = || ValidationError::BuildPath(path.clone(), service.to_owned());
    *path = source_path(path).ok_or_else(outside)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn order(path: &str, arguments: &[(&str, &str)]) -> AssignedBuild {
        let mut order = crate::builds::testing::order(1, &[(path, "make")]);
        let pair = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        order.commands[0].arguments = arguments.iter().map(pair).collect();
        AssignedBuild::decode(&order.encode()).unwrap()
    }

    #[test]
    fn a_path_stays_inside_the_source() {
        for (path, clean) in [(".", ""), ("./web/", "web"), ("a/./b", "a/b")] {
            let plan = order(path, &[]).order.unwrap();
            assert_eq!(plan.commands[0].path, clean, "{path}");
        }
        for path in ["..", "a/../..", "/etc"] {
            let refusal = order(path, &[]).order.unwrap_err();
            assert!(refusal.contains("is outside the source"), "{refusal}");
        }
    }

    #[test]
    fn variables_in_arguments_expand_to_nothing_and_names_are_checked() {
        let plan = order(".", &[("VERSION", "2"), ("TOKEN", "${TOKEN}")]).order;
        let arguments = &plan.unwrap().commands[0].arguments;
        assert_eq!((&*arguments["VERSION"], &*arguments["TOKEN"]), ("2", ""));
        assert!(order(".", &[("A=B", "1")]).order.is_err());
    }
}
