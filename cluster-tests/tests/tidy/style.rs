//! Rules for single files: size, name, forbidden constructs and references to pages in `docs/`.

use syn::visit::Visit;

use crate::Violation;
use crate::source::Workspace;

const MAX_LINES: usize = 500;

/// The only crate that may contain unsafe code.
const UNSAFE_CRATE: &str = "node/supervisor";

/// The only file of the cluster tests that may sleep. It polls until a deadline.
const WAIT_MODULE: &str = "cluster-tests/src/wait.rs";
/// Other crates cannot use [`WAIT_MODULE`], so their tests may sleep in a file with this name.
const HARNESS: &str = "/harness.rs";

pub(crate) fn long_files(workspace: &Workspace) -> Vec<Violation> {
    let files = workspace.files.iter();
    files
        .map(|file| (file, lines_outside_tables(&file.text)))
        .filter(|(_, lines)| *lines > MAX_LINES)
        .map(|(file, lines)| Violation::new(&file.path, format!("has {lines} lines")))
        .collect()
}

/// Leaves out the enums and constants at the top level of a formatted file, because a table is
/// easier to read in one piece.
fn lines_outside_tables(text: &str) -> usize {
    let mut in_table = false;
    let counts = |line: &&str| {
        if !line.is_empty() && !line.starts_with(' ') {
            let mut words = line.split(' ').skip_while(|word| word.starts_with("pub"));
            let is_function = line.contains("const fn ");
            in_table = matches!(words.next(), Some("enum" | "const" | "static")) && !is_function;
        }
        !(in_table && line.starts_with(' '))
    };
    text.lines().filter(counts).count()
}

/// The folders of the model whose code only sees a current state.
const AFTER_MIGRATION: [&str; 6] = ["check", "history", "plan", "route", "scaling", "status"];

pub(crate) fn old_rules(workspace: &Workspace) -> Vec<Violation> {
    let is_after_migration = |path: &str| {
        let module = path
            .strip_prefix("model/src/")
            .and_then(|rest| rest.split(['/', '.']).next());
        module.is_some_and(|module| AFTER_MIGRATION.contains(&module))
    };
    let files = workspace.files.iter();
    files
        .filter(|file| is_after_migration(&file.path))
        .filter(|file| file.text.contains(".replays") || file.text.contains("FormatLevel"))
        .map(|file| Violation::new(&file.path, "asks for an older format"))
        .collect()
}

pub(crate) fn mod_rs_files(workspace: &Workspace) -> Vec<Violation> {
    let files = workspace.files.iter();
    files
        .filter(|file| file.path.ends_with("/mod.rs"))
        .map(|file| Violation::new(&file.path, "is named mod.rs"))
        .collect()
}

pub(crate) fn unsafe_code(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    let files = workspace.files.iter();
    for file in files.filter(|file| file.crate_dir() != UNSAFE_CRATE) {
        let mut finder = UnsafeFinder { found: Vec::new() };
        finder.visit_file(&file.syntax);
        for construct in finder.found {
            let message = format!("has {construct} outside {UNSAFE_CRATE}");
            violations.push(Violation::new(&file.path, message));
        }
    }
    violations
}

pub(crate) fn unfinished_code(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in &workspace.files {
        let mut finder = UnfinishedFinder { found: Vec::new() };
        finder.visit_file(&file.syntax);
        for name in finder.found {
            violations.push(Violation::new(&file.path, format!("calls {name}!")));
        }
    }
    violations
}

pub(crate) fn sleeps_in_tests(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    let files = workspace.files.iter();
    for file in files.filter(|file| file.path != WAIT_MODULE && !file.path.ends_with(HARNESS)) {
        let all_test = file.is_test() || file.crate_dir() == "cluster-tests";
        for path in file.paths().iter().filter(|path| all_test || path.in_test) {
            let tail = path.segments.iter().rev().map(String::as_str).take(2);
            let tail: Vec<&str> = tail.collect();
            if matches!(tail.as_slice(), ["sleep", "thread" | "time"] | ["sleep"]) {
                let message = format!("uses {}", path.segments.join("::"));
                violations.push(Violation::new(&file.path, message));
            }
        }
    }
    violations
}

pub(crate) fn missing_documents(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in &workspace.files {
        let is_separator = |c: char| !(c.is_alphanumeric() || "/._-".contains(c));
        for word in file.text.split(is_separator) {
            let path = word.trim_start_matches(['.', '/']).trim_end_matches('.');
            let is_document = path.starts_with("docs/") && path.ends_with(".md");
            if is_document && !workspace.documents.contains_key(path) {
                let message = format!("refers to {path}, which does not exist");
                violations.push(Violation::new(&file.path, message));
            }
        }
    }
    violations
}

struct UnsafeFinder {
    found: Vec<&'static str>,
}

impl<'ast> Visit<'ast> for UnsafeFinder {
    fn visit_expr_unsafe(&mut self, block: &'ast syn::ExprUnsafe) {
        self.found.push("an unsafe block");
        syn::visit::visit_expr_unsafe(self, block);
    }

    fn visit_signature(&mut self, signature: &'ast syn::Signature) {
        if signature.unsafety.is_some() {
            self.found.push("an unsafe fn");
        }
        syn::visit::visit_signature(self, signature);
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        if item.unsafety.is_some() {
            self.found.push("an unsafe impl");
        }
        syn::visit::visit_item_impl(self, item);
    }

    fn visit_attribute(&mut self, attribute: &'ast syn::Attribute) {
        if attribute.path().is_ident("allow")
            && let syn::Meta::List(list) = &attribute.meta
            && list.tokens.to_string().contains("unsafe_code")
        {
            self.found.push("allow(unsafe_code)");
        }
    }
}

struct UnfinishedFinder {
    found: Vec<String>,
}

impl<'ast> Visit<'ast> for UnfinishedFinder {
    fn visit_macro(&mut self, mac: &'ast syn::Macro) {
        let name = mac.path.segments.last().map(|last| last.ident.to_string());
        let name = name.unwrap_or_default();
        if ["todo", "unimplemented", "dbg"].contains(&name.as_str()) {
            self.found.push(name);
        }
        syn::visit::visit_macro(self, mac);
    }
}
