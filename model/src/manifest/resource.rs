//! An entry of the manifest's `resources`, such as a database, and the references of services to
//! it. fleet runs a built-in instance of a resource unless the user sets the URL of an external
//! one.

use std::collections::BTreeMap;

use fleet_wire::Wire;

use super::{Binding, Compute, Manifest, binding::variable_name};
use crate::{
    ids::{ResourceName, ServiceName},
    manifest::Variables,
};

/// The maximum number of resources in a manifest.
pub const MAX_RESOURCES: usize = 20;

/// The default of `options.storage`, in GiB.
const DEFAULT_STORAGE: u32 = 10;

/// An entry of `resources`. `${NAME}` in `kind`, `image` and `version` is replaced when the build
/// is created, because they select its image, and in the sizes when a release is loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct ResourceSpec {
    /// The manifest key `type`. A custom type is one that fleet does not know; it runs its image
    /// unchanged.
    #[wire(1)]
    pub kind: String,
    #[wire(2)]
    pub image: Option<String>,
    #[wire(3)]
    pub version: Option<String>,
    /// In GiB. Like the other sizes, it is empty if it is not set.
    #[wire(4)]
    pub storage: String,
    /// In thousandths of a core.
    #[wire(5)]
    pub cpu: String,
    /// In MiB.
    #[wire(6)]
    pub memory: String,
    /// The port of a custom type. The default is the first port that its image exposes.
    #[wire(7)]
    pub port: Option<u16>,
    /// The data directory of a custom type. The default is the first volume of its image.
    #[wire(8)]
    pub path: Option<String>,
    /// It runs from the distribution packages that are installed on a node, instead of an image.
    /// Set when the build is created.
    #[wire(9)]
    pub packages: bool,
    /// The server's own settings, by name.
    #[wire(10)]
    pub settings: BTreeMap<String, String>,
    /// `password: false`, which only Redis has.
    #[wire(11)]
    pub no_password: bool,
    /// The other environments whose containers may connect to it: `APP` or `APP/ENVIRONMENT`.
    #[wire(3300)]
    pub allow: Vec<String>,
    /// `options.durable`, which can contain variables like the sizes.
    #[wire(12)]
    pub durable: String,
    /// `options.cache`: Redis or Valkey keeps no data.
    #[wire(13)]
    pub cache: bool,
}

impl ResourceSpec {
    /// Returns the storage in bytes, and the limits of CPU and memory.
    ///
    /// # Errors
    /// The rule that a size violates. It does not quote the value, which may come from a variable.
    pub fn sizes(&self) -> Result<(u64, Compute), String> {
        let number = |key: &str, text: &str, low: u32, high: u32| match text.trim() {
            "" => Ok(None),
            text => match text.parse() {
                Ok(number) if (low..=high).contains(&number) => Ok(Some(number)),
                _ => Err(format!(
                    "options.{key} must be a whole number from {low} to {high}"
                )),
            },
        };
        let storage = number("storage", &self.storage, 1, 1 << 20)?;
        let memory = number("mem", &self.memory, 16, 1 << 24)?;
        let limits = Compute {
            cpu_millicores: number("cpu", &self.cpu, 10, 1_024_000)?,
            memory_bytes: memory.map(|mib| u64::from(mib) << 20),
            ..Compute::default()
        };
        Ok((u64::from(storage.unwrap_or(DEFAULT_STORAGE)) << 30, limits))
    }

    /// Returns `options.storage` in bytes if the manifest has it. The default is not a limit.
    pub(crate) fn explicit_storage(&self) -> Option<u64> {
        let (bytes, _) = self.sizes().ok()?;
        (!self.storage.trim().is_empty()).then_some(bytes)
    }

    /// Returns `None` if `options.durable` is not a truth value.
    #[must_use]
    pub fn is_durable(&self) -> Option<bool> {
        match self.durable.trim().to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Some(true),
            "false" | "no" | "off" | "0" | "" => Some(false),
            _ => None,
        }
    }

    /// Whether `options.durable` is false, and not just absent.
    pub(crate) fn refuses_copy(&self) -> bool {
        !self.durable.trim().is_empty() && self.is_durable() == Some(false)
    }

    /// Returns the options whose variables are replaced when a release is loaded.
    pub(crate) fn variable_options(&mut self) -> [&mut String; 4] {
        [
            &mut self.storage,
            &mut self.cpu,
            &mut self.memory,
            &mut self.durable,
        ]
    }
}

impl ResourceName {
    /// Returns `resource-my-db` for `my-db` and `my_db`. Many clients refuse an underscore in a
    /// host name.
    #[must_use]
    pub fn host(&self) -> String {
        format!("resource-{self}").replace('_', "-")
    }

    /// Returns `MY_DB_URL` for `my-db`.
    #[must_use]
    pub fn url_variable(&self) -> String {
        variable_name(self.as_str(), "URL")
    }

    /// Returns the URL that the user has set in place of a built-in instance.
    #[must_use]
    pub fn external_url<'a>(&self, variables: &'a Variables) -> Option<&'a str> {
        let url = variables.get(self.url_variable().as_str())?.trim();
        (!url.is_empty()).then_some(url)
    }
}

impl Manifest {
    /// Returns the resources that need an instance in a release with these variables.
    pub fn built_in_resources<'a>(
        &'a self,
        variables: &'a Variables,
    ) -> impl Iterator<Item = (&'a ResourceName, &'a ResourceSpec)> {
        let all = self.resources.iter();
        all.filter(|(name, _)| name.external_url(variables).is_none())
    }

    /// Returns the entries of a service's `resources` that name a resource of this manifest.
    pub fn bindings<'a>(
        &'a self,
        service: &ServiceName,
    ) -> impl Iterator<Item = (&'a ResourceName, Binding<'a>)> + use<'a> {
        let entries = self.services.get(service).into_iter();
        entries.flat_map(|s| &s.resources).filter_map(|entry| {
            let binding = Binding::parse(entry);
            let mut names = self.resources.keys();
            let name = names.find(|name| name.as_str() == binding.resource)?;
            Some((name, binding))
        })
    }

    /// Whether a service receives variables of a resource.
    #[must_use]
    pub fn binds(&self, service: &ServiceName, resource: &ResourceName) -> bool {
        self.bindings(service).any(|(name, _)| name == resource)
    }
}
