//! The scatter plot of a batch.
#![expect(clippy::float_arithmetic, reason = "the values of jobs are floats, and are only drawn")]

use std::collections::{BTreeMap, BTreeSet};

use api_types::{CellOrder, TablePlot, number_of};

use super::results::{ResultRow, heading};
use crate::plot::{Grid, Scale, TICKS, Tick};
use crate::text;

/// The characters that the labels of an axis of texts have together.
const TICK_CHARS: usize = 40;

pub(super) struct Plot {
    pub(super) data: TablePlot,
    pub(super) grid: Grid,
    /// The rows of this page.
    pub(super) links: Vec<Link>,
    /// The other points as one path, which weighs a tenth of their links.
    pub(super) others: String,
    pub(super) caption: String,
}

pub(super) struct Link {
    pub(super) x: f64,
    pub(super) y: f64,
    pub(super) path: String,
    pub(super) title: String,
}

struct Axis {
    /// Of each point. `None` if the scale has no place for it.
    places: Vec<Option<f64>>,
    ticks: Vec<Tick>,
}

impl Plot {
    /// `rows` are those of the table after the first `skip`.
    pub(super) fn new(data: TablePlot, is_log: bool, rows: &[ResultRow], skip: u32) -> Self {
        let x_axis = Axis::new(&data.points.iter().map(|point| &*point.x).collect::<Vec<_>>(), is_log);
        let y_axis = Axis::new(&data.points.iter().map(|point| &*point.y).collect::<Vec<_>>(), false);
        let mut links = Vec::new();
        let mut others = Vec::new();
        for (at, point) in data.points.iter().enumerate() {
            let (Some(x), Some(y)) = (x_axis.places[at], y_axis.places[at]) else { continue };
            let y = 100.0 - y;
            match point.row.checked_sub(skip).and_then(|place| rows.get(place as usize)) {
                Some(row) => {
                    let title = format!("{}: {}", row.name, text::excerpt(&point.y));
                    links.push(Link { x, y, path: row.job.path.clone(), title });
                }
                None => others.push(format!("M{x:.1} {y:.1}h0")),
            }
        }
        let points = data.points.len() as u64;
        let mut caption = vec![format!("{} against {}", heading(&data.y), heading(&data.x))];
        if u64::from(data.total) > points {
            caption.push(format!(
                "the first {} of {} rows",
                text::count(points),
                text::count(u64::from(data.total))
            ));
        }
        let left_out = points - (links.len() + others.len()) as u64;
        if left_out > 0 {
            caption.push(format!("without {} that this scale cannot show", text::counted(left_out, "point")));
        }
        Self {
            data,
            grid: Grid::new(x_axis.ticks, y_axis.ticks),
            links,
            others: others.concat(),
            caption: caption.join(", "),
        }
    }
}

impl Axis {
    fn new(texts: &[&str], is_log: bool) -> Self {
        if texts.iter().any(|text| text.trim().parse::<f64>().is_err()) {
            return Self::of_texts(texts);
        }
        let scale = Scale::new(texts.iter().filter_map(|text| number_of(text)), is_log);
        let places = texts.iter().map(|text| scale.place(number_of(text)?)).collect();
        Self { places, ticks: scale.ticks() }
    }

    /// Each text gets an equal share, in the order of the sorted table.
    fn of_texts(texts: &[&str]) -> Self {
        let mut distinct = Vec::from_iter(texts.iter().copied().collect::<BTreeSet<_>>());
        distinct.sort_by(|a, b| CellOrder::of(a).compare(&CellOrder::of(b), false));
        let positions: BTreeMap<&str, usize> = distinct.iter().copied().zip(0..).collect();
        let place = |at: usize| (at as f64 + 0.5) * 100.0 / distinct.len() as f64;
        let chars = TICK_CHARS / distinct.len().min(TICKS);
        let mut ticks = Vec::new();
        for (at, name) in distinct.iter().enumerate().step_by(distinct.len().div_ceil(TICKS)) {
            ticks.push(Tick { at: place(at), label: text::cut(&text::excerpt(name), chars) });
        }
        Self { places: texts.iter().map(|text| positions.get(text).copied().map(place)).collect(), ticks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_places_numbers_by_size_and_texts_side_by_side() {
        for (texts, is_log, places, ticks) in [
            ("1 3 2", false, "5 95 50", "1@5 2@50 3@95"),
            ("0.1 0.7 NaN", false, "5 95 -", "0.2@20 0.4@50 0.6@80"),
            ("1e-5 0.001 0.0001 0", true, "5 95 50 -", "1e-5@5 0.0001@50 0.001@95"),
            ("0.5 0.5", false, "50 50", "0.5@50"),
            ("-1e308 1e308", false, "5 95", "-1e308@5"),
            ("sgd adam sgd", true, "75 25 75", "adam@25 sgd@75"),
            ("16 None 2 32 4", false, "50 90 10 70 30", "2@10 4@30 16@50 32@70 None@90"),
        ] {
            let axis = Axis::new(&texts.split(' ').collect::<Vec<_>>(), is_log);
            let placed: Vec<_> =
                axis.places.iter().map(|at| at.map_or("-".into(), |at| format!("{at:.0}"))).collect();
            let labels: Vec<_> =
                axis.ticks.iter().map(|tick| format!("{}@{:.0}", tick.label, tick.at)).collect();
            assert_eq!((placed.join(" "), labels.join(" ")), (places.into(), ticks.into()), "{texts}");
        }
    }
}
