//! The steps of a canary.

const MAX_STEPS: usize = 10;

/// # Errors
/// Unless `steps` are percentages in ascending order.
pub fn check_canary_steps(steps: &[u32]) -> Result<(), String> {
    let is_valid = steps.len() <= MAX_STEPS
        && steps.is_sorted_by(|a, b| a < b)
        && steps.iter().all(|it| (1..100).contains(it));
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "a canary has at most {MAX_STEPS} ascending percentages from 1 to 99, such as 5,25,50"
        )
    })
}

/// Parses `5,25,50` or `5%, 25%`.
pub fn parse_canary_steps(text: &str) -> Result<Vec<u32>, String> {
    let steps = Vec::from_iter(
        text.split(',')
            .map(|it| it.trim_matches([' ', '%']).parse().unwrap_or(0)),
    );
    check_canary_steps(&steps).map(|()| steps)
}
