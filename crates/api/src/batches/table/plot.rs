//! Chooses the axes of a table's plot, and lists its points.

use api_types::{BatchTable, TABLE_POINTS, TablePlot, TablePoint, number_of};

use super::Row;

/// The plot of `y` against `x`. Without such columns, that of the first numeric value against the first
/// parameter, each of those that vary.
pub(super) fn of(table: &BatchTable, rows: &[Row<'_>], x: &str, y: &str) -> Option<TablePlot> {
    let is_finite = |row: &Row<'_>, column: &str| number_of(row.text(column)).is_some_and(f64::is_finite);
    let mut y_choices = table.values.clone();
    y_choices.retain(|column| rows.iter().any(|row| is_finite(row, column)));
    if y_choices.is_empty() {
        return None;
    }
    // The last line of a training often begins with the number of epochs, which is the same in every job.
    let usual_y = y_choices.iter().find(|column| varies(rows, column)).unwrap_or(&y_choices[0]).clone();
    y_choices.push("seconds".into());
    let mut x_choices = [&table.parameters[..], &["item".into(), "number".into()], &table.values].concat();
    x_choices.retain(|column| varies(rows, column));
    let x = x_choices.iter().find(|column| *column == x).or(x_choices.first())?.clone();
    let y = y_choices.iter().find(|column| *column == y).cloned().unwrap_or(usual_y);
    let mut plot = TablePlot { x, y, x_choices, y_choices, ..TablePlot::default() };
    for (row, place) in rows.iter().zip(0..) {
        if !is_finite(row, &plot.y) || row.text(&plot.x).is_empty() {
            continue;
        }
        plot.total += 1;
        if plot.points.len() < TABLE_POINTS {
            plot.points.push(TablePoint {
                row: place,
                x: row.text(&plot.x).into(),
                y: row.text(&plot.y).into(),
            });
        }
    }
    Some(plot)
}

fn varies(rows: &[Row<'_>], column: &str) -> bool {
    let mut texts = rows.iter().map(|row| row.text(column)).filter(|text| !text.is_empty());
    let first = texts.next();
    texts.any(|text| Some(text) != first)
}
