//! Draws the served against the offered requests, with a panel for each server.

use super::{LOADS, Outcomes};

const LINES: [(&str, &str, &str); 3] = [
    ("fleet", "#0b62d6", "none"),
    ("haproxy, tuned", "#d97706", "4 4"),
    ("nginx", "#666", "none"),
];

pub(super) fn draw(all: &[(&str, Outcomes)]) -> String {
    let text = |x: f64, y: f64, colour: &str, words: &str| {
        format!("<text x='{x:.0}' y='{y:.0}' fill='{colour}'>{words}</text>")
    };
    let y = |share: f64| 200.0 - 150.0 * share;
    let mut parts = vec![
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 810 250' font-family='sans-serif' font-size='12' text-anchor='middle'>".to_owned(),
        "<rect width='810' height='250' fill='white'/>".to_owned(),
        text(110.0, 16.0, "black", "Served in time, of the capacity"),
        text(420.0, 240.0, "black", "Offered, as a multiple of the capacity"),
    ];
    parts.extend(
        LINES
            .iter()
            .zip([520.0, 620.0, 720.0])
            .map(|((name, colour, _), x)| text(x, 16.0, colour, name)),
    );
    parts.extend(
        [0.0, 0.5, 1.0].map(|it| text(26.0, y(it) + 4.0, "black", &format!("{} %", it * 100.0))),
    );
    for ((name, outcomes), left) in all.iter().zip([60.0, 310.0, 560.0]) {
        let x = |load: f64| left + 200.0 * (load / LOADS[0]).log10();
        parts.push(text(left + 105.0, 40.0, "black", name));
        parts.extend(
            [0.0, 0.5, 1.0].map(|it| format!("<path d='M{left} {}h210' stroke='#ddd'/>", y(it))),
        );
        parts.extend(LOADS.map(|it| text(x(it), 218.0, "black", &it.to_string())));
        for (line, (_, colour, dashes)) in outcomes.iter().zip(LINES) {
            let points = Vec::from_iter(
                line.iter()
                    .zip(LOADS)
                    .map(|(it, load)| format!("{:.0},{:.0}", x(load), y(it.served))),
            );
            parts.push(format!("<polyline points='{}' fill='none' stroke='{colour}' stroke-width='2' stroke-dasharray='{dashes}'/>", points.join(" ")));
        }
    }
    parts.join("\n") + "\n</svg>\n"
}
