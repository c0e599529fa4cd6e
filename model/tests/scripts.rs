//! Runs the scripts in `tests/scripts`. A line that starts with `> ` is a command for a simulated
//! cluster, and the indented lines below it are the expected result, events and reasons why work in
//! the cluster is waiting. `UPDATE_SCRIPTS=1` rewrites the expected output; review the diff
//! afterwards.

mod orders;
mod runner;
mod show;

use std::{fs, path::Path};

use self::runner::Runner;

#[test]
fn every_script_gives_its_expected_output() {
    let folder = Path::new("tests/scripts");
    let mut scripts: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    scripts.sort();
    assert!(scripts.len() > 5, "too few scripts in {folder:?}");
    for path in scripts {
        let expected = fs::read_to_string(&path).unwrap();
        let output = run(&expected);
        if std::env::var_os("UPDATE_SCRIPTS").is_some() {
            fs::write(&path, &output).unwrap();
            continue;
        }
        let name = path.file_name().unwrap().to_string_lossy();
        for (number, (output, expected)) in output.lines().zip(expected.lines()).enumerate() {
            assert_eq!(output, expected, "{name}, line {}", number + 1);
        }
        assert_eq!(output, expected, "{name} is longer or shorter");
    }
}

fn run(script: &str) -> String {
    let mut runner = Runner::new();
    let mut output = String::new();
    for line in script.lines() {
        if line.starts_with('#') || line.is_empty() {
            output.push_str(line);
            output.push('\n');
        } else if let Some(command) = line.strip_prefix("> ") {
            output.push_str(line);
            output.push('\n');
            for lines in runner.execute(command) {
                output.push_str("  ");
                // Indent multi-line output, such as the last output of a failed frontend.
                output.push_str(&lines.replace('\n', "\n  "));
                output.push('\n');
            }
        }
    }
    output
}
