//! SVG plots. They have a white background, so that they are readable on a dark page.

use anyhow::Result;
use plotters::{
    coord::Shift,
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

use crate::stats::Estimate;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

const WIDTH: i32 = 880;
/// The margins for the title and legend, the labels, the values and the axis.
const ABOVE: i32 = 60;
const LEFT: i32 = 270;
const RIGHT: i32 = 70;
const BELOW: i32 = 30;

const FONT: (&str, u32) = ("sans-serif", 15);
const TITLE: (&str, u32) = ("sans-serif", 19);
const GRID: RGBColor = RGBColor(228, 228, 228);
/// From Okabe and Ito's colour-blind-safe palette.
const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(86, 180, 233),
    RGBColor(213, 94, 0),
];

/// A number, and the interval that is drawn around it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Value {
    pub(crate) median: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
}

/// A group of bars, with one for each series that has a value.
pub(crate) struct Group<'a> {
    pub(crate) label: &'a str,
    pub(crate) bars: Vec<Option<Value>>,
}

/// One line of [`ratios`].
pub(crate) struct Ratio<'a> {
    pub(crate) label: &'a str,
    pub(crate) value: Value,
    pub(crate) limit: Option<f64>,
}

impl From<Estimate> for Value {
    fn from(Estimate { median, low, high, .. }: Estimate) -> Self {
        Self { median, low, high }
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self { median: value, low: value, high: value }
    }
}

/// Ratios as horizontal bars from zero, with a line at one.
pub(crate) fn grouped_bars(title: &str, series: &[&str], groups: &[Group<'_>]) -> Result<String> {
    const BAR: i32 = 12;
    let pitch = BAR * series.len() as i32 + 8;
    let bottom = ABOVE + pitch * groups.len() as i32;
    let most = highest(groups.iter().flat_map(|group| group.bars.iter().flatten()));
    let scale = plotters::coord::types::RangedCoordf64::from(0.0..most);
    let x = |value: f64| scale.map(&value, (LEFT, WIDTH - RIGHT));
    svg(title, series, bottom + BELOW, |area| {
        grid(area, &scale.key_points(10), x, bottom)?;
        for (place, group) in (0..).zip(groups) {
            let top = ABOVE + place * pitch;
            text(area, group.label, HPos::Right, (LEFT - 10, top + pitch / 2))?;
            for ((place, bar), colour) in (0..).zip(&group.bars).zip(COLOURS.iter().cycle()) {
                let Some(bar) = bar else { continue };
                let y = top + 4 + place * BAR + BAR / 2;
                let corners = [(LEFT, y - BAR / 2), (x(bar.median), y + BAR / 2 - 1)];
                area.draw(&Rectangle::new(corners, colour.filled()))?;
                area.draw(&PathElement::new([(x(bar.low), y), (x(bar.high), y)], BLACK))?;
                text(area, &format!("{:.2}", bar.median), HPos::Right, (WIDTH - 16, y))?;
            }
        }
        Ok(())
    })
}

/// Draws ratios with their intervals and limits on a logarithmic scale from 0.5 to 2. A wider scale
/// would hide differences of a few per cent. A median outside it is an arrow at the edge.
pub(crate) fn ratios(title: &str, ratios: &[Ratio<'_>]) -> Result<String> {
    const PITCH: i32 = 17;
    let (least, most) = (0.5, 2.0);
    let bottom = ABOVE + PITCH * ratios.len() as i32;
    let scale = LogCoord::from((least..most).log_scale());
    let x = |value: f64| scale.map(&value.clamp(least, most), (LEFT, WIDTH - RIGHT));
    let fits = |value: &f64| (least..=most).contains(value);
    let [blue, orange, ..] = COLOURS;
    svg(title, &["median and its interval", "limit"], bottom + BELOW, |area| {
        grid(area, &[least, 0.6, 0.7, 0.8, 0.9, 1.0, 1.1, 1.25, 1.5, 1.75, most], x, bottom)?;
        for (place, Ratio { label, value, limit }) in (0..).zip(ratios) {
            let (at, y) = (x(value.median), ABOVE + place * PITCH + PITCH / 2);
            text(area, label, HPos::Right, (LEFT - 14, y))?;
            text(area, &format!("{:.2}", value.median), HPos::Right, (WIDTH - 16, y))?;
            area.draw(&PathElement::new([(x(least), y), (x(most), y)], GRID))?;
            if let Some(at) = limit.filter(fits).map(x) {
                area.draw(&PathElement::new([(at, y - 6), (at, y + 6)], orange.stroke_width(3)))?;
            }
            let interval = [(x(value.low), y), (x(value.high), y)];
            area.draw(&PathElement::new(interval, blue.stroke_width(2)))?;
            if fits(&value.median) {
                area.draw(&Circle::new((at, y), 4, blue.filled()))?;
            } else {
                let tip = if value.median > most { at + 9 } else { at - 9 };
                area.draw(&Polygon::new([(at, y - 5), (tip, y), (at, y + 5)], blue))?;
            }
        }
        Ok(())
    })
}

/// Draws a row of titled panels, each with one line per series over evenly spaced sizes.
pub(crate) fn lines<const SERIES: usize>(
    axis: &str,
    sizes: &[usize],
    series: [&str; SERIES],
    panels: &[(&str, [Vec<Value>; SERIES])],
) -> Result<String> {
    let size = |place: &SegmentValue<usize>| match place {
        SegmentValue::CenterOf(place) => sizes.get(*place).map(|&size| short(size)),
        _ => None,
    };
    svg(&format!("Throughput by {axis}"), &series, 380, |area| {
        let areas = area.margin(ABOVE, 8, 0, 16).split_evenly((1, panels.len()));
        for (area, (title, lines)) in areas.iter().zip(panels) {
            let places = (0..sizes.len().saturating_sub(1)).into_segmented();
            let mut chart = ChartBuilder::on(area)
                .caption(title, FONT)
                .x_label_area_size(46)
                .y_label_area_size(70)
                .build_cartesian_2d(places, 0.0..highest(lines.iter().flatten()) * 1.1)?;
            chart
                .configure_mesh()
                .disable_x_mesh()
                .y_max_light_lines(0)
                .bold_line_style(GRID)
                .label_style(FONT)
                .x_desc(axis)
                .x_label_formatter(&|place| size(place).unwrap_or_default())
                .y_label_formatter(&|value| number(*value))
                .draw()?;
            for (line, colour) in lines.iter().zip(COLOURS).rev() {
                let points = || (0..).map(SegmentValue::CenterOf).zip(line);
                let style = colour.filled().stroke_width(2);
                let medians = points().map(|(x, value)| (x, value.median));
                chart.draw_series(LineSeries::new(medians, style).point_size(4))?;
                chart.draw_series(points().map(|(x, value)| {
                    PathElement::new([(x.clone(), value.low), (x, value.high)], style)
                }))?;
            }
        }
        Ok(())
    })
}

/// Formats three significant digits, or all integer digits with thousands separators.
pub(crate) fn number(value: f64) -> String {
    let decimals = (2.0 - value.abs().log10().floor()).clamp(0.0, 4.0) as usize;
    let mut text = format!("{value:.decimals$}");
    if decimals > 0 {
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    let first_digit = usize::from(value < 0.0);
    for place in (first_digit + 1..=text.len()).rev().step_by(3).skip(1) {
        text.insert(place, ',');
    }
    text
}

fn short(size: usize) -> String {
    match size {
        1_000_000.. => format!("{}M", size as f64 / 1e6),
        1_000.. => format!("{}k", size as f64 / 1e3),
        _ => size.to_string(),
    }
}

fn highest<'a>(values: impl Iterator<Item = &'a Value>) -> f64 {
    values.map(|value| value.high).fold(1.0, f64::max)
}

fn svg(
    title: &str,
    legend: &[&str],
    height: i32,
    draw: impl FnOnce(&Area<'_>) -> Result<()>,
) -> Result<String> {
    let (mut svg, size) = (String::new(), (WIDTH.try_into()?, height.try_into()?));
    let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
    area.fill(&WHITE)?;
    area.draw_text(title, &TITLE.into(), (16, 12))?;
    let mut x = 16;
    for (name, colour) in legend.iter().zip(COLOURS.iter().cycle()) {
        area.draw(&Rectangle::new([(x, 38), (x + 12, 50)], colour.filled()))?;
        text(&area, name, HPos::Left, (x + 18, 44))?;
        // The viewer chooses the font, so the character width is an estimate.
        x += 40 + 7 * name.len() as i32;
    }
    draw(&area)?;
    area.present()?;
    drop(area);
    Ok(svg)
}

/// Draws vertical lines at these ratios, and a dark one at 1.
fn grid(area: &Area<'_>, ticks: &[f64], x: impl Fn(f64) -> i32, bottom: i32) -> Result<()> {
    let line = |at, colour| PathElement::new([(x(at), ABOVE), (x(at), bottom)], colour);
    for &tick in ticks {
        area.draw(&line(tick, GRID))?;
        text(area, &number(tick), HPos::Center, (x(tick), bottom + 12))?;
    }
    Ok(area.draw(&line(1.0, BLACK))?)
}

fn text(area: &Area<'_>, text: &str, anchor: HPos, at: (i32, i32)) -> Result<()> {
    Ok(area.draw_text(text, &TextStyle::from(FONT).pos(Pos::new(anchor, VPos::Center)), at)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_plot_labels_each_size() {
        let panels = [("speed", [vec![Value::from(2.0); 3]])];
        let svg = lines("rows", &[7, 1_000, 10_000_000], ["acemq"], &panels).unwrap();
        for size in ["7", "1k", "10M"] {
            assert!(svg.lines().any(|line| line == size), "{size} is not in {svg}");
        }
    }

    #[test]
    fn number_has_three_significant_digits_and_commas() {
        let numbers = [0.0, 0.01234, 1.5, 20.0, 99.99, -100.0, 1234.4, 1e7].map(number);
        assert_eq!(numbers, ["0", "0.0123", "1.5", "20", "100", "-100", "1,234", "10,000,000"]);
    }
}
