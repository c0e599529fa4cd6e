//! Sets the variables of the manifest key `generate`.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use fleet_manifest::{Alphabet, RandomValue};
use fleet_model::{Command, State, command::VariableChange, ids::EnvironmentKey};
use tonic::Status;

use crate::api::{Api, request_id};

const LOWERCASE: &str = "abcdefghijklmnopqrstuvwxyz";
const UPPERCASE: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
const DIGITS: &str = "0123456789";
/// Neither a shell nor a URL needs them quoted.
const SYMBOLS: &str = "-._";

impl Api {
    /// Gives random values to the variables that the environment lacks. Returns a note about it.
    pub(super) async fn generate(
        &self,
        state: &State,
        key: Option<&EnvironmentKey>,
        wanted: &BTreeMap<String, RandomValue>,
    ) -> Result<Vec<String>, Status> {
        let Some(environment) = key.and_then(|key| state.environments.get(key)) else {
            return Ok(Vec::new());
        };
        let names = wanted.keys().map(String::as_str);
        let missing = Vec::from_iter(names.filter(|it| !environment.variables.contains_key(*it)));
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let change = VariableChange {
            set: missing
                .iter()
                .map(|name| ((*name).into(), random(wanted[*name]).into()))
                .collect(),
            only_missing: true,
            ..VariableChange::default()
        };
        let command = Command::SetVariables {
            environment: environment.key.clone(),
            change,
        };
        self.commit(&request_id(&random(RandomValue::default()))?, command)
            .await?;
        Ok(vec![format!("generated: {}", missing.join(", "))])
    }
}

/// The value has a character of each class, as password rules demand. It begins with one of the first
/// class, so that it is not read as an option.
fn random(RandomValue { alphabet, length }: RandomValue) -> String {
    let classes: &[&str] = match alphabet {
        Alphabet::Hex => &["0123456789abcdef"],
        Alphabet::Lowercase => &[LOWERCASE],
        Alphabet::Alphanumeric => &[LOWERCASE, UPPERCASE, DIGITS],
        Alphabet::Symbols => &[LOWERCASE, UPPERCASE, DIGITS, SYMBOLS],
        Alphabet::Base64 => {
            return STANDARD.encode(Vec::from_iter((0..length).map(|_| rand::random::<u8>())));
        }
    };
    let all = classes.concat();
    let sets = classes.iter().copied().chain(std::iter::repeat(&*all));
    let pick = |set: &str| char::from(set.as_bytes()[rand::random_range(0..set.len())]);
    sets.take(length as usize).map(pick).collect()
}
