//! Parses sizes, for manifests and the command line.

/// Returns the bytes of a size such as `512M`, `1.5GiB` or `20 Gi`. All units are powers of 1024 in
/// any case, as in nginx and Docker. A number without a unit counts bytes.
#[must_use]
pub fn parse(text: &str) -> Option<u64> {
    let (number, unit) = split(text);
    let unit = unit.to_ascii_lowercase();
    let prefix = unit.trim_end_matches('b').trim_end_matches('i');
    let power = ["", "k", "m", "g", "t"]
        .iter()
        .position(|it| *it == prefix)?;
    multiply(number, 1 << (10 * power))
}

/// Returns the bytes of a quantity of Kubernetes, where `G` is a power of 1000 and `Gi` one of 1024.
pub(crate) fn parse_quantity(text: &str) -> Option<u64> {
    match split(text) {
        (_, "" | "Ki" | "Mi" | "Gi" | "Ti") => parse(text),
        (number, unit) => {
            let power = ["k", "M", "G", "T"].iter().position(|it| *it == unit)?;
            multiply(number, 1000_u64.pow(power as u32 + 1))
        }
    }
}

fn split(text: &str) -> (&str, &str) {
    let number = text.trim_end_matches(char::is_alphabetic);
    (number.trim(), &text[number.len()..])
}

fn multiply(number: &str, factor: u64) -> Option<u64> {
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(factor);
    }
    let bytes = number.parse::<f64>().ok()? * factor as f64;
    (0.0..u64::MAX as f64)
        .contains(&bytes)
        .then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_unit_is_a_power_of_1024() {
        for text in [
            "1536M",
            "1536mb",
            "1536Mi",
            "1536 MiB",
            "1.5g",
            "1610612736",
        ] {
            assert_eq!(parse(text), Some(1536 << 20), "{text}");
        }
        for bad in ["", "G", "-1G", "1X", "1,5G", "NaN", "1e30", "20000000T"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_quantity_is_decimal_unless_its_unit_ends_in_i() {
        assert_eq!(parse_quantity("2G"), Some(2_000_000_000));
        assert_eq!(parse_quantity("1.5Ki"), Some(1536));
        // Kubernetes reads the first as half a byte, and refuses the second.
        assert_eq!(["500m", "1GB"].map(parse_quantity), [None, None]);
    }
}
