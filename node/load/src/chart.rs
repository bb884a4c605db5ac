//! Renders line charts as SVG. Tooltips are `title` elements, so no script is needed.

use std::fmt::Write;

use super::page::escape;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 200.0;
/// The left margin, which holds the y-axis labels.
const LEFT: f64 = 70.0;
const BOTTOM: f64 = 22.0;
const TOP: f64 = 8.0;

/// A series of points from left to right. A missing value leaves a gap in the line.
pub(crate) struct Curve {
    pub(crate) name: &'static str,
    /// The CSS class that sets the colour.
    pub(crate) class: &'static str,
    /// Each point's x position, from 0 to 1, and its non-negative value.
    pub(crate) points: Vec<(f64, Option<f64>)>,
}

/// A label at an x position from 0 to 1.
pub(crate) type Mark = (f64, String);

/// Renders `curves` on a common y-axis whose labels are formatted by `show`. `marks` label the
/// x-axis, and `notes` are tooltips.
pub(crate) fn chart(
    title: &str,
    curves: &[Curve],
    show: impl Fn(f64) -> String,
    marks: &[Mark],
    notes: &[Mark],
) -> String {
    let values = curves.iter().flat_map(|curve| &curve.points).filter_map(|(_, value)| *value);
    let top = round_up(values.fold(0.0, f64::max));
    let to_x = |part: f64| LEFT + part * (WIDTH - LEFT);
    let to_y = |value: f64| TOP + (1.0 - value / top) * (HEIGHT - TOP);
    let mut svg = String::new();
    // Writing to a `String` cannot fail.
    let _ = write!(svg, "<figure><figcaption>{}", escape(title));
    for curve in curves {
        let _ = write!(svg, " <span class=\"{}\">{}</span>", curve.class, escape(curve.name));
    }
    let _ = write!(svg, "</figcaption><svg viewBox=\"0 0 {WIDTH} {}\" role=\"img\">", HEIGHT + BOTTOM);
    for part in [0.0, 0.5, 1.0] {
        let (y, label) = (to_y(top * part), escape(&show(top * part)).into_owned());
        let _ = write!(svg, "<path class=\"rule\" d=\"M{LEFT} {y:.1}H{WIDTH}\"/>");
        let _ = write!(svg, "<text x=\"{}\" y=\"{:.1}\" class=\"scale\">{label}</text>", LEFT - 8.0, y + 4.0);
    }
    for (part, label) in marks {
        let (x, y, label) = (to_x(*part), HEIGHT + BOTTOM - 4.0, escape(label));
        let _ = write!(svg, "<text x=\"{x:.1}\" y=\"{y}\" class=\"mark\">{label}</text>");
    }
    for curve in curves {
        let (mut line, mut step) = (String::new(), 'M');
        for (part, value) in &curve.points {
            if let Some(value) = value {
                // The zero-length segment draws an isolated point as a dot.
                let _ = write!(line, "{step}{:.1} {:.1}h0", to_x(*part), to_y(*value));
            }
            step = if value.is_some() { 'L' } else { 'M' };
        }
        let _ = write!(svg, "<path class=\"{}\" d=\"{line}\"/>", curve.class);
    }
    let width = (WIDTH - LEFT) / notes.len().max(1) as f64;
    for (part, label) in notes {
        let (x, label) = (to_x(*part) - width / 2.0, escape(label));
        let _ = write!(
            svg,
            "<rect x=\"{x:.1}\" y=\"0\" width=\"{width:.1}\" height=\"{HEIGHT}\"><title>{label}</title></rect>"
        );
    }
    svg + "</svg></figure>\n"
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_up(value: f64) -> f64 {
    if value <= 0.0 {
        return 1.0;
    }
    let unit = 10_f64.powf(value.log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * unit);
    steps.into_iter().find(|step| *step >= value).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_maximum_rounds_up() {
        for (value, top) in
            [(0.0, 1.0), (0.7, 1.0), (1.0, 1.0), (1.1, 2.0), (4_990.0, 5_000.0), (5_010.0, 10_000.0)]
        {
            assert!((round_up(value) - top).abs() < 1e-9, "{value}: {}", round_up(value));
        }
    }

    #[test]
    fn curve_spans_full_plot_area() {
        let curve = Curve { name: "a", class: "one", points: vec![(0.0, Some(0.0)), (1.0, Some(10.0))] };
        let svg = chart("t", &[curve], |value| value.to_string(), &[], &[]);
        assert!(svg.contains("d=\"M70.0 200.0h0L760.0 8.0h0\""), "{svg}");
        assert!(svg.contains(">5</text>"), "{svg}");
    }
}
