//! Suggests similar names for a misspelt one.

use strsim::osa_distance;

/// Returns up to three names similar to `requested`: those within an edit distance of a third of
/// its length (at least 1), and, if it has 3 or more bytes, those that begin with it. A swap of
/// adjacent characters is one edit.
pub(super) fn nearest<'a>(requested: &str, existing: impl Iterator<Item = &'a str>) -> Vec<String> {
    let max_distance = (requested.chars().count() / 3).max(1);
    let mut ranked: Vec<(usize, &str)> = existing
        .map(|name| (osa_distance(requested, name), name))
        .filter(|(distance, name)| {
            *distance <= max_distance || requested.len() >= 3 && name.starts_with(requested)
        })
        .collect();
    ranked.sort_unstable();
    ranked.dedup();
    ranked
        .into_iter()
        .take(3)
        .map(|(_, name)| name.to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_are_suggested() {
        let names = ["prod", "staging", "preview"];
        assert_eq!(nearest("prdo", names.into_iter()), ["prod"]);
        assert_eq!(nearest("prd", names.into_iter()), ["prod"]);
        assert_eq!(nearest("stagin", names.into_iter()), ["staging"]);
        assert!(nearest("database", names.into_iter()).is_empty());
        assert_eq!(osa_distance("kitten", "sitting"), 3);
    }
}
