//! Distinguishes positional arguments from options and their values.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::args::COMMANDS;

/// The options, of any command, that take the next word as their value. A short option that takes
/// no value in some command, as `-f` in `logs`, is not included.
static VALUE_OPTIONS: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    // This option belongs to `env newrelic`, which is unsupported and so is not in `COMMANDS`.
    let mut options = BTreeSet::from(["--newrelic-licence".to_owned()]);
    let mut switches = BTreeSet::new();
    let mut commands: Vec<_> = COMMANDS.get_subcommands().collect();
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands());
        for option in command.get_arguments() {
            if option.get_action().takes_values() && !option.is_require_equals_set() {
                let longs = option.get_long_and_visible_aliases().into_iter().flatten();
                options.extend(longs.map(|long| format!("--{long}")));
                options.extend(option.get_short().map(|short| format!("-{short}")));
            } else {
                switches.extend(option.get_short().map(|short| format!("-{short}")));
            }
        }
    }
    &options - &switches
});

/// Returns whether the next word is the value of this option. Global flags are not included.
pub(crate) fn takes_value(token: &str) -> bool {
    VALUE_OPTIONS.contains(token)
}

/// The words of a command line, and the indices of the positionals among them.
#[derive(Debug, Clone)]
pub(super) struct Line {
    tokens: Vec<String>,
    /// Indices into `tokens`, ascending.
    positionals: Vec<usize>,
}

impl Line {
    pub(super) fn new(tokens: Vec<String>) -> Self {
        let mut positionals = Vec::new();
        let mut next_is_value = false;
        let mut only_positionals = false;
        for (index, token) in tokens.iter().enumerate() {
            if std::mem::take(&mut next_is_value) {
                continue;
            }
            if only_positionals || token == "-" || !token.starts_with('-') {
                positionals.push(index);
            } else if token == "--" {
                only_positionals = true;
            } else {
                next_is_value = takes_value(token);
            }
        }
        Self {
            tokens,
            positionals,
        }
    }

    pub(super) fn first(&self) -> Option<&str> {
        self.positional(0)
    }

    pub(super) fn positional(&self, nth: usize) -> Option<&str> {
        self.positionals
            .get(nth)
            .map(|&index| self.tokens[index].as_str())
    }

    /// Returns the number of positionals.
    pub(super) fn count(&self) -> usize {
        self.positionals.len()
    }

    /// Returns whether the line has `--help` or `-h`, in which case missing arguments are not an
    /// error.
    pub(super) fn asks_help(&self) -> bool {
        self.tokens
            .iter()
            .take_while(|token| *token != "--")
            .any(|token| token == "--help" || token == "-h")
    }

    /// Removes the first positional, if there is one.
    pub(super) fn without_first(self) -> Self {
        let Some(&first) = self.positionals.first() else {
            return self;
        };
        let mut tokens = self.tokens;
        tokens.remove(first);
        Self::new(tokens)
    }

    /// Inserts a positional at the start.
    pub(super) fn with_first(self, word: String) -> Self {
        let mut tokens = vec![word];
        tokens.extend(self.tokens);
        Self::new(tokens)
    }

    /// Replaces a positional.
    pub(super) fn replace(&mut self, nth: usize, word: &str) {
        if let Some(&index) = self.positionals.get(nth) {
            word.clone_into(&mut self.tokens[index]);
        }
    }

    /// Returns whether no option comes before the first positional.
    pub(super) fn starts_with_positional(&self) -> bool {
        self.positionals.first() == Some(&0)
    }

    /// Removes the last positional if it is `word` in any case, and returns whether it was. A word
    /// after `--` is meant literally, and stays.
    pub(super) fn take_last(&mut self, word: &str) -> bool {
        let Some(&index) = self.positionals.last() else {
            return false;
        };
        let is_literal = self.tokens[..index].iter().any(|token| token == "--");
        if is_literal || !self.tokens[index].eq_ignore_ascii_case(word) {
            return false;
        }
        self.tokens.remove(index);
        *self = Self::new(std::mem::take(&mut self.tokens));
        true
    }

    /// Rewrites `option a b` to `option a option b`, and leaves at least one positional in the
    /// line, for the name of the environment.
    pub(super) fn with_repeated_option(self, option: &str) -> Self {
        let Some(at) = self.tokens.iter().position(|token| token == option) else {
            return self;
        };
        let first = at + 2;
        let following = (first..).take_while(|index| self.positionals.contains(index));
        let values = following.count().min(self.count().saturating_sub(1));
        let mut tokens = self.tokens;
        for index in (first..first + values).rev() {
            tokens.insert(index, option.to_owned());
        }
        Self::new(tokens)
    }

    pub(super) fn into_tokens(self) -> Vec<String> {
        self.tokens
    }
}
