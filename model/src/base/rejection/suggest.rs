//! Suggests similar names for a misspelt one.

/// Returns up to three names similar to `requested`: those within an edit distance of a third of
/// its length (at least 1), and, if it has 3 or more bytes, those that begin with it.
pub(super) fn nearest<'a>(requested: &str, existing: impl Iterator<Item = &'a str>) -> Vec<String> {
    let max_distance = (requested.chars().count() / 3).max(1);
    let mut ranked: Vec<(usize, &str)> = existing
        .map(|name| (distance(requested, name), name))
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

/// Returns the optimal string alignment distance (Damerau, 1964): a swap of adjacent characters is
/// one edit.
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut rows = vec![vec![0; b.len() + 1]; a.len() + 1];
    rows[0] = (0..=b.len()).collect();
    for i in 1..=a.len() {
        rows[i][0] = i;
        for j in 1..=b.len() {
            let replace = rows[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
            let mut least = replace.min(rows[i - 1][j] + 1).min(rows[i][j - 1] + 1);
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                least = least.min(rows[i - 2][j - 2] + 1);
            }
            rows[i][j] = least;
        }
    }
    rows[a.len()][b.len()]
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
        assert_eq!(distance("kitten", "sitting"), 3);
    }
}
