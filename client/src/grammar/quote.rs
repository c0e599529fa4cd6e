//! Writes a word so that it can be pasted into a shell.

pub(crate) fn quoted(word: &str) -> String {
    // shlex would also quote `=` and `,`, but a shell treats them as special only in the first word
    // or within braces.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    shlex::try_quote(word).unwrap_or_default().into_owned()
}
