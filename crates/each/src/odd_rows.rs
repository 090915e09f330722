//! Finds rows of a table that are meant for its readers: comments, units and totals. This is a guess, so they still become jobs.

#![expect(clippy::float_arithmetic, reason = "sums of cells decide only about a warning")]

use api_types::csv::{self, Row};

use super::table::Table;

/// Most rows that get a warning of their own.
const NAMED_ROWS: usize = 5;
/// Words for a row of totals.
const TOTALS: [&str; 9] =
    ["total", "totals", "subtotal", "grand total", "totale", "summe", "gesamt", "ergebnis", "celkem"];
/// The same with a capital letter only, because `mean` is a usual parameter.
const STATISTICS: [&str; 5] = ["Sum", "SUM", "Average", "Mean", "Σ"];
/// Words that programs take in place of a number.
const NUMBER_WORDS: [&str; 9] = ["none", "null", "na", "nan", "inf", "auto", "default", "all", "off"];

/// What the cells of a column have in common.
#[derive(Default)]
struct Column {
    numbers: usize,
    /// Cells that are not empty.
    filled: usize,
    sum: f64,
}

impl Column {
    fn is_numeric(&self) -> bool {
        self.numbers > 0 && 2 * self.numbers >= self.filled
    }
}

/// The warnings about such rows, with their lines.
pub(super) fn warnings(table: &Table) -> Vec<String> {
    let mut columns: Vec<Column> = table.names.iter().map(|_| Column::default()).collect();
    for row in &table.rows {
        for (column, cell) in columns.iter_mut().zip(&row.cells) {
            let number = number(cell);
            column.numbers += usize::from(number.is_some());
            column.filled += usize::from(!cell.is_empty());
            column.sum += number.unwrap_or_default();
        }
    }
    let odd: Vec<_> =
        table.rows.iter().filter_map(|row| Some((row.line, kind(table, &columns, row)?))).collect();
    if odd.len() == table.rows.len() {
        return Vec::new();
    }
    let named = odd
        .iter()
        .take(NAMED_ROWS)
        .map(|(line, kind)| format!("line {line} looks like {kind}, but becomes a job"));
    let more = odd
        .get(NAMED_ROWS)
        .map(|(line, _)| format!("and {} more from line {line} on", odd.len() - NAMED_ROWS));
    named.chain(more).collect()
}

/// What a row seems to be, if not a job.
fn kind(table: &Table, columns: &[Column], row: &Row) -> Option<&'static str> {
    let filled = || row.cells.iter().filter(|cell| !cell.is_empty());
    let cells = || columns.iter().zip(&row.cells);
    let (first, rows) = (filled().next()?, table.rows.len());
    let label = first.trim_end_matches([':', ' ']);
    // The row lacks a number or a cell that all others have.
    let stands_out = cells().any(|(column, cell)| {
        (cell.is_empty() && column.filled == rows - 1)
            || (column.numbers == rows - 1 && number(cell).is_none())
    });
    let is_sum = |(column, cell): (&Column, &String)| {
        column.numbers > 2
            && number(cell).is_some_and(|own| (column.sum - 2.0 * own).abs() < own.abs() * 1e-6)
    };
    let has_only_sums =
        cells().any(is_sum) && cells().all(|(column, cell)| number(cell).is_none() || is_sum((column, cell)));
    let is_value =
        |cell: &String| number(cell).is_some() || NUMBER_WORDS.contains(&cell.to_lowercase().as_str());
    let is_in_brackets = |cell: &String| cell.starts_with(['[', '(']) && cell.ends_with([']', ')']);
    if row.cells == table.names {
        Some("a second header")
    } else if is_comment(first) || (first.starts_with('#') && columns[0].is_numeric()) {
        Some("a comment")
    } else if TOTALS.contains(&label.to_lowercase().as_str())
        || STATISTICS.contains(&label)
        || (stands_out && has_only_sums)
    {
        Some("totals")
    } else if filled().any(is_value) {
        None
    } else if cells().any(|(column, cell)| column.is_numeric() && !cell.is_empty())
        || filled().all(is_in_brackets)
    {
        Some("units or a note")
    } else {
        let is_alone = filled().count() == 1 && (first.contains(' ') || columns.len() > 2);
        (is_alone && cells().any(|(column, cell)| cell.is_empty() && 2 * column.filled > rows))
            .then_some("a note")
    }
}

/// `#ff0000` is a colour, `#12` a number and `//host/share` a path.
fn is_comment(cell: &str) -> bool {
    cell.starts_with("// ")
        || cell
            .strip_prefix('#')
            .is_some_and(|rest| rest.is_empty() || !rest.chars().all(|c| c.is_ascii_hexdigit()))
}

fn number(cell: &str) -> Option<f64> {
    (csv::is_number(cell) || csv::has_decimal_comma(cell)).then(|| cell.replace(',', ".").parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Vec<String> {
        warnings(&Table::parse(text).unwrap())
    }

    #[test]
    fn a_row_for_readers_is_named_with_its_line() {
        for (text, expected) in [
            ("a,b\nx,1\n\n#y,2\n", "line 4 looks like a comment"),
            ("a,b\n1,1\n#2,2\n3,3\n", "line 3 looks like a comment"),
            ("name;dose\n;mg\nx;0,5\n", "line 2 looks like units"),
            ("in,out\n[path],[path]\nx,y\n", "line 2 looks like units"),
            ("a,b\nx,1\ny,5\nTOTAL:,6\n", "line 4 looks like totals"),
            ("a,b\nx,0.1\ny,0.2\n,0.3\n", "line 4 looks like totals"),
            ("a,b\nx,1\ny,2\nmeasured in May,\n", "line 4 looks like a note"),
            ("a,b\nx,y\na,b\n", "line 3 looks like a second header"),
        ] {
            assert!(
                matches!(&of(text)[..], [only] if only.starts_with(expected)),
                "{text:?}: {:?}",
                of(text)
            );
        }
        assert_eq!(of(&format!("a\nx\n{}", "# y\n".repeat(9)))[NAMED_ROWS..], ["and 4 more from line 8 on"]);
    }

    #[test]
    fn ordinary_parameters_get_no_warning() {
        for text in [
            "a,n\nx,1\ny,2\nz,3\n",
            "pool,depth\nmax,None\nmean,5\nsum,9\n",
            "colour\nred\n#ff0000\n",
            "channel\n#news\n#help\n",
            "chromosome,n\n1,5\n2,5\nX,5\n",
            "name,rate\nplain,\nx,1\ny,2\n",
        ] {
            assert_eq!(of(text), [""; 0], "{text:?}");
        }
    }
}
