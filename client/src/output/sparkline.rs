//! Draws numbers as a line of bar characters.

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Returns one bar for each value, on a scale from 0 to `max`. A value that is missing, negative or
/// not finite becomes a space.
#[must_use]
pub fn sparkline(values: &[Option<f64>], max: f64) -> String {
    values.iter().map(|value| bar(*value, max)).collect()
}

fn bar(value: Option<f64>, max: f64) -> char {
    let Some(value) = value.filter(|value| value.is_finite() && *value >= 0.0) else {
        return ' ';
    };
    let highest_bar = BARS.len() - 1;
    let share = if max > 0.0 { value / max } else { 0.0 };
    // The cast saturates.
    let step = (share * highest_bar as f64).round() as usize;
    BARS[step.min(highest_bar)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_scaled_to_the_maximum() {
        let values = [0.0, 1.0, 3.5, 7.0].map(Some);
        assert_eq!(sparkline(&values, 7.0), "▁▂▅█");
        assert_eq!(sparkline(&[Some(1.0), None, Some(2.0)], 2.0), "▅ █");
        assert_eq!(sparkline(&[Some(0.0), Some(0.0)], 0.0), "▁▁");
        assert_eq!(sparkline(&[], 1.0), "");
        let invalid = [f64::NAN, f64::INFINITY, -1.0].map(Some);
        assert_eq!(sparkline(&invalid, 1.0), "   ");
        assert_eq!(sparkline(&[Some(9.0)], 1.0), "█");
    }
}
