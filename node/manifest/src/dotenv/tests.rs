use proptest::prelude::*;

use super::*;

#[test]
fn reads_values_and_warns_about_ambiguous_syntax() {
    for (text, value, warning) in [
        ("\u{feff}# c\r\n\r\n  export\tA = b c \r\n", "b c", None),
        ("B=1\r\u{feff}A=2\r", "2", None),
        ("A=", "", None),
        ("A=a=b==", "a=b==", None),
        (r#"A={"a": "\n"}"#, r#"{"a": "\n"}"#, None),
        (r#"A=" a#\n\"\\\$B\d" # c"#, " a#\n\"\\$B\\d", None),
        ("A=\"a\r\nB=1\r\n\"", "a\nB=1\n", None),
        (r"A='$B\n\'", r"$B\n\", None),
        (r"A='it\'s'", "it's", None),
        (r"A='it'\''s'", "it's", None),
        ("A=1\nA=1", "1", None),
        (
            "A='1\n'\nA=2\nA=3",
            "3",
            Some("lines 3, 4: the name is repeated"),
        ),
        ("A=off\t# c", "off", Some("starts a comment")),
        ("A= # c", "", Some("starts a comment")),
        ("A=#fff", "#fff", Some("part of the value")),
        ("A=\"${B}\"", "${B}", Some("not expanded")),
        ("A=1\nexport DEBUG", "1", Some("line 2: skipped")),
        ("2FA_KEY=x\nA=1", "1", Some("line 1: skipped")),
        ("A=`id`", "id", Some("backticks")),
        ("A=\"a\" <b>", "\"a\" <b>", Some("quotes are kept")),
    ] {
        let file = File::parse(text).unwrap();
        assert_eq!(file.variables["A"], value, "{text}");
        let warnings: Vec<_> = file.warnings().collect();
        assert_eq!(warnings.len(), usize::from(warning.is_some()), "{text}");
        assert!(
            warning.is_none_or(|part| warnings[0].contains(part)),
            "{text}"
        );
    }
}

#[test]
fn errors_give_the_line_number_and_not_the_text() {
    let wrapped = format!("A={}\nIGF0IGFsbA==", "aB3+".repeat(16));
    for (text, error) in [
        ("# c\n\nA=1\n  s3cret\nB=2", Error::NotAnAssignment(4)),
        ("=s3cret", Error::NotAnAssignment(1)),
        ("A: s3/cret=", Error::NotAnAssignment(1)),
        ("A=1\nB=\"s3cret\nC=\"3\"", Error::Unclosed(2)),
        (&wrapped, Error::WrappedValue(2)),
    ] {
        assert_eq!(File::parse(text).unwrap_err(), error, "{text}");
    }
}

#[test]
fn quotes_only_values_that_need_it() {
    assert_eq!(line("A", r#"a "b" $C#\n"#), "A=a \"b\" $C#\\n\n");
    assert_eq!(line("A", "a\nb"), "A=\"a\\nb\"\n");
}

const SPECIAL_CHARACTERS: &str = "[an=#$'\"`\\\\ \t\r\né\u{a0}\u{feff}]{0,12}|a{64}|";

proptest! {
    #[test]
    fn written_variables_are_read_back(
        variables in prop::collection::btree_map("[Ab]{1,3}|export", SPECIAL_CHARACTERS, 0..12),
    ) {
        prop_assert_eq!(File::parse(&write(&variables)).unwrap().variables, variables);
    }
}
