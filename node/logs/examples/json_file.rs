//! A baseline for `./dev bench logs`. Like Docker's `json-file` driver, it turns each line of
//! standard input into a JSON object with a timestamp, and writes it with one system call.

use std::io::{self, BufRead as _, Write as _};

fn main() -> io::Result<()> {
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    let (mut line, mut entry) = (String::new(), Vec::new());
    while input.read_line(&mut line)? > 0 {
        entry.extend_from_slice(br#"{"log":"#);
        serde_json::to_writer(&mut entry, &line)?;
        let time = jiff::Timestamp::now();
        writeln!(entry, r#","stream":"stdout","time":"{time}"}}"#)?;
        output.write_all(&entry)?;
        output.flush()?;
        line.clear();
        entry.clear();
    }
    Ok(())
}
