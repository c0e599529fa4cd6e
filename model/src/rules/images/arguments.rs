//! Decides which build arguments a Dockerfile gets.

use std::collections::{BTreeMap, BTreeSet};

use super::Selector;
use crate::manifest::Service;
use crate::{
    build::{
        COMMIT_ARGUMENTS,
        image::{BuildImage, Dockerfile},
    },
    manifest::{Build, interpolated, variable_names_in},
};

type Values = BTreeMap<String, String>;

const PUBLIC_PREFIXES: [&str; 7] = [
    "GATSBY_",
    "NEXT_PUBLIC_",
    "NUXT_PUBLIC_",
    "PUBLIC_",
    "REACT_APP_",
    "VITE_",
    "VUE_APP_",
];
/// `PUBLIC_` is special only to the tools with these files. Elsewhere it is an ordinary word.
const TOOLS_WITH_PLAIN_PREFIX: [&str; 3] =
    ["astro.config.mjs", "astro.config.ts", "svelte.config.js"];

/// Whether bundlers write a variable into the files for the browser, so that a build needs it.
#[must_use]
pub fn is_public_variable(name: &str) -> bool {
    PUBLIC_PREFIXES
        .iter()
        .any(|it| name.starts_with(it) && name != *it)
}

impl Selector<'_> {
    /// Returns the arguments of the Dockerfile `file`, and the variables that they and its secrets use.
    ///
    /// Only an argument that the Dockerfile declares gets a variable or the commit by itself, so
    /// that nothing else invalidates the cache or ends up in the image.
    pub(super) fn arguments(
        &mut self,
        service: &Service,
        build: &Build,
        file: &str,
    ) -> (Values, Values) {
        let options = self.input.options;
        let declared = options.declared.get(file).into_iter().flatten();
        let mut templates: Values = declared
            .filter(|name| {
                !build.secrets.contains(*name) && !service.runtime.container.docker_defaults
            })
            .map(|name| (name.clone(), format!("${{{name}}}")))
            .collect();
        templates.extend(build.args.clone());
        templates.retain(|name, _| !options.args.contains_key(name));

        let (mut args, mut variables) = (options.args.clone(), Values::new());
        for (name, template) in &templates {
            for used in variable_names_in(template) {
                let value = self.variable(used).unwrap_or_default();
                variables.insert(used.to_owned(), value.to_owned());
            }
            // Without a value, the argument keeps the default of its ARG, as in Docker.
            if *template != format!("${{{name}}}") || self.value(name).is_some() {
                args.insert(name.clone(), interpolated(template, |n| self.value(n)));
            }
        }
        self.check_arguments(file, &variables);
        for name in &build.secrets {
            let value = self.variable(name).unwrap_or_default();
            variables.insert(name.clone(), value.to_owned());
        }
        (args, variables)
    }

    /// `used` has the variables in the arguments of `file`.
    fn check_arguments(&mut self, file: &str, used: &Values) {
        let environment = self.state.environments.get(self.input.environment);
        for (name, value) in used {
            let is_write_only = environment.is_some_and(|it| it.write_only.contains(name.as_str()));
            let notice = if is_write_only && !value.is_empty() && !is_public_variable(name) {
                format!(
                    "{file} gets the write-only variable {name} as an argument, so the image can \
                     contain it; list it in build.secrets instead, and mount it with RUN --mount=type=secret"
                )
            } else if COMMIT_ARGUMENTS.contains(&name.as_str()) && self.value(name).is_none() {
                format!(
                    "{file} gets no {name}, because the source is not a commit; commit all changes first"
                )
            } else {
                continue;
            };
            if !self.selection.notices.contains(&notice) {
                self.selection.notices.push(notice);
            }
        }
    }

    /// Reports the public variables that are set, but that no Dockerfile gets.
    pub(super) fn check_public_variables(&mut self) {
        let (input, declared) = (self.input, &self.input.options.declared);
        // The check before the upload has not read the Dockerfiles.
        let environment = self.state.environments.get(input.environment);
        let Some(environment) = environment.filter(|_| !declared.is_empty()) else {
            return;
        };
        let files = || {
            self.selection
                .images
                .iter()
                .filter_map(BuildImage::dockerfile)
        };
        let has_plain_prefix = files().any(|file| {
            TOOLS_WITH_PLAIN_PREFIX.iter().any(|name| {
                input
                    .tree
                    .is_file(format!("{}/{name}", file.context).trim_start_matches('/'))
            })
        });
        let gets = |file: &Dockerfile, name: &str| match file.args.contains_key(name) {
            true => declared.get(&file.file).is_some_and(|it| it.contains(name)),
            false => file.secrets.contains(name) || file.variables.contains_key(name),
        };
        let missing: Vec<&str> = environment
            .variables
            .keys()
            .map(|name| &**name)
            .filter(|name| {
                is_public_variable(name) && (has_plain_prefix || !name.starts_with("PUBLIC_"))
            })
            .filter(|name| !files().any(|file| gets(file, name)))
            .collect();
        let Some(first) = missing.first() else {
            return;
        };
        let is_compose = input
            .manifest
            .services
            .values()
            .any(|it| it.runtime.container.docker_defaults);
        self.selection.notices.push(format!(
            "no build gets {}; if the code for the browser uses such a variable, add a line like \
         `ARG {first}` before the build step of the Dockerfile{}",
            missing.join(", "),
            if is_compose {
                ", and the name to build.args"
            } else {
                ""
            }
        ));
    }

    fn value(&self, name: &str) -> Option<&str> {
        let commit = self.input.options.commit.as_ref();
        let commit = commit.filter(|_| COMMIT_ARGUMENTS.contains(&name));
        self.variable(name).or(commit.map(|id| id.as_str()))
    }
}

/// Returns the names in the `ARG` instructions of a Dockerfile that a variable can have.
#[must_use]
pub fn declared_arguments(dockerfile: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut instruction = String::new();
    let lines = dockerfile.lines();
    let is_code = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    // The empty line ends an instruction that is continued at the end of the file.
    for line in lines.filter(is_code).chain([""]) {
        if let Some(head) = line.trim_end().strip_suffix('\\') {
            instruction += head;
            continue;
        }
        instruction += line;
        if let [keyword, pairs @ ..] = &words(&instruction)[..]
            && keyword.eq_ignore_ascii_case("ARG")
        {
            let declared = pairs.iter().filter_map(|pair| pair.split('=').next());
            names.extend(declared.filter(|name| is_variable(name)).map(str::to_owned));
        }
        instruction.clear();
    }
    names
}

fn is_variable(name: &str) -> bool {
    variable_names_in(&format!("${{{name}}}")).eq([name])
}

/// Splits at white space that is neither quoted nor escaped.
fn words(text: &str) -> Vec<&str> {
    let (mut quote, mut escaped) = (None, false);
    let is_separator = |c: char| {
        match (c, quote) {
            _ if escaped => escaped = false,
            ('\\', None | Some('"')) => escaped = true,
            ('"' | '\'', None) => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            _ => return quote.is_none() && c.is_whitespace(),
        }
        false
    };
    let words = text.split(is_separator).filter(|word| !word.is_empty());
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_arg_instructions_are_declared() {
        let text = "ARG A\r\nFROM base\n  arg B=1 C=\"x NO\" \\\n# NO \\\n\n D=a\\ NO\n\
            # ARG NO\nRUN echo \\\n ARG NO\nENV NO=1\nARG $NO E \\";
        assert_eq!(
            Vec::from_iter(declared_arguments(text)),
            ["A", "B", "C", "D", "E"]
        );
    }
}
