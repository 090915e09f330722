//! Reads a table of parameters as spreadsheets save it: the names of the columns, then a row for each job.

use core::net::Ipv4Addr;

use api_types::chunk::LIST_ITEMS;
use api_types::csv::{self, Reader, Row, SEPARATORS};
use protocol::limits::BATCH_JOBS;
use text::safe;

use crate::Message;

/// Columns by which a table of `output --csv` is recognised.
const RESULT_COLUMNS: [&str; 3] = ["state", "exit_code", "seconds"];
/// The most that a message shows of a cell by which it names a row.
const SHOWN_BYTES: usize = 40;
/// Most cells that one warning names.
const NAMED_CELLS: usize = 3;

/// The columns that have a name. Each row has a cell for each of them.
#[derive(Debug, PartialEq, Eq)]
pub struct Table {
    pub(super) names: Vec<String>,
    pub(super) rows: Vec<Row>,
    /// Only messages depend on this.
    pub(super) is_grid: bool,
}

impl Table {
    /// Finds the separator, and reads the table. The error names the line and the cause.
    pub(super) fn parse(text: &str) -> Result<Self, Message> {
        if text.contains('\0') {
            return Err(Message::new("contains NUL bytes, so it is not a table: save it as CSV in UTF-8"));
        }
        if let Some((separator, rest)) = named_separator(text) {
            return Self::with_separator(rest, separator);
        }
        let width = |separator| Reader::new(text, separator).row().ok().flatten().map(|row| row.cells.len());
        let separators: Vec<char> = SEPARATORS.into_iter().filter(|c| width(*c) > Some(1)).collect();
        let Some(likeliest) = separators.iter().copied().rev().max_by_key(|c| width(*c)) else {
            return Self::of_one_column(text);
        };
        let fitting = separators.iter().find_map(|separator| Self::with_separator(text, *separator).ok());
        fitting.map_or_else(|| Self::with_separator(text, likeliest), Ok)
    }

    /// A separator in a row of such a table mostly means that the first line is a title. A decimal comma does not.
    fn of_one_column(text: &str) -> Result<Self, Message> {
        let is_split = |Row { cells, .. }: Row| cells.len() > 1;
        let splits = |separator: &char| {
            let mut reader = Reader::new(text, *separator);
            std::iter::from_fn(|| reader.row().ok().flatten()).any(is_split)
        };
        let are_numbers =
            text.split(['\n', '\r']).all(|line| !line.contains(',') || csv::has_decimal_comma(line.trim()));
        let separator = SEPARATORS.into_iter().filter(|c| *c != ',' || !are_numbers).find(splits);
        Self::with_separator(text, separator.unwrap_or(';'))
    }

    fn with_separator(text: &str, separator: char) -> Result<Self, Message> {
        let mut reader = Reader::new(text, separator);
        let header = Header::of(reader.row()?.ok_or_else(|| Message::new("has no line"))?)?;
        let mut rows = Vec::new();
        while let Some(row) = reader.row()? {
            if rows.len() == LIST_ITEMS {
                return Err(Message::new(format!("has more than {LIST_ITEMS} rows, ")).ending(
                    &format!("the limit is {BATCH_JOBS}: split it"),
                    &format!("which is the limit with --chunk, and {BATCH_JOBS} without: split it"),
                ));
            }
            rows.push(header.named_cells(row, separator)?);
        }
        if rows.is_empty() {
            return Err(Message::new("has no row below the names of its columns"));
        }
        Ok(Self {
            names: header.names.into_iter().filter(|name| !name.is_empty()).collect(),
            rows,
            is_grid: false,
        })
    }

    /// In a table of `output --csv`, removes the apostrophes that it puts before formulas. Another table may mean them, so it gets a
    /// warning.
    pub(super) fn restore_formulas(&mut self) -> Option<String> {
        if RESULT_COLUMNS.iter().all(|column| self.names.iter().any(|name| name == column)) {
            let cells = self.rows.iter_mut().flat_map(|row| &mut row.cells).chain(&mut self.names);
            cells.for_each(|cell| *cell = csv::without_apostrophes(cell));
            return None;
        }
        let mut cells = self.rows.iter().flat_map(|row| row.cells.iter().map(|cell| (row.line, cell)));
        let (line, cell) = cells.find(|(_, cell)| csv::without_apostrophes(cell) != **cell)?;
        Some(format!(
            "line {line}: {cell} is passed with its apostrophe; remove that if it only marks text for a spreadsheet"
        ))
    }

    /// The flag that messages name.
    pub(super) fn flag(&self) -> &'static str {
        if self.is_grid { "--grid" } else { "--each" }
    }

    /// What messages call it.
    pub(super) fn noun(&self) -> &'static str {
        if self.is_grid { "grid" } else { "table" }
    }

    /// How messages name a row. A grid has no lines.
    pub(super) fn place(&self, index: usize) -> String {
        let row = &self.rows[index];
        if !self.is_grid {
            return format!("line {}", row.line);
        }
        let mut pairs = Vec::new();
        for (name, cell) in self.names.iter().zip(&row.cells) {
            pairs.push(format!("{name}={}", text::quoted(text::truncated(cell, SHOWN_BYTES))));
        }
        safe(&pairs.join(" "))
    }

    /// The first cell that is a number with a decimal comma: the name of its column, and its text.
    pub(super) fn first_decimal_comma(&self) -> Option<(&String, &String)> {
        let mut cells = self.rows.iter().flat_map(|row| self.names.iter().zip(&row.cells));
        cells.find(|(_, cell)| csv::has_decimal_comma(cell))
    }

    /// The warning about cells such as `25.000`, for a table whose decimal separator is the comma.
    pub(super) fn thousands_warning(&self) -> Option<String> {
        let mut named = Vec::new();
        let mut count = 0;
        for row in &self.rows {
            for (name, cell) in self.names.iter().zip(&row.cells).filter(|(_, cell)| has_thousands(cell)) {
                count += 1;
                if count <= NAMED_CELLS {
                    named.push(format!(
                        "{} (line {}, column {name})",
                        text::truncated(cell, SHOWN_BYTES),
                        row.line
                    ));
                }
            }
        }
        if count == 0 {
            return None;
        }
        let more =
            if count > NAMED_CELLS { format!(" and {} more", count - NAMED_CELLS) } else { String::new() };
        Some(safe(&format!(
            "a point between thousands is not removed, so programs may misread {}{more}; save the table without thousands separators",
            named.join(", ")
        )))
    }

    /// Turns `0,5` into `0.5` in all cells.
    pub(super) fn use_decimal_points(&mut self) {
        let cells = self.rows.iter_mut().flat_map(|row| &mut row.cells);
        cells.filter(|cell| csv::has_decimal_comma(cell)).for_each(|cell| *cell = cell.replace(',', "."));
    }
}

/// Whether a cell is a number with points between groups of three digits, such as `25.000` or `1.234,5`.
fn has_thousands(cell: &str) -> bool {
    let are_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let number = cell.strip_prefix(['-', '+']).unwrap_or(cell);
    let (whole, fraction) = number.split_once(',').unwrap_or((number, "0"));
    let Some((first, groups)) = whole.split_once('.') else { return false };
    let is_first_group = are_digits(first) && first.len() <= 3 && !first.starts_with('0');
    let are_groups = groups.split('.').all(|group| group.len() == 3 && are_digits(group));
    is_first_group && are_groups && are_digits(fraction) && cell.parse::<Ipv4Addr>().is_err()
}

/// The separator of a first line `sep=;`, which Excel understands, and the text from the end of that line on.
fn named_separator(text: &str) -> Option<(char, &str)> {
    let (first, rest) = text.split_at(text.find(['\n', '\r'])?);
    let (word, named) = first.trim_matches('"').split_once('=')?;
    let separator = named.chars().next().filter(|c| !c.is_alphanumeric())?;
    (word.eq_ignore_ascii_case("sep") && named.chars().all(|c| c == separator)).then_some((separator, rest))
}

/// The first row.
struct Header {
    line: usize,
    /// Up to the last column that has a name.
    names: Vec<String>,
}

impl Header {
    fn of(Row { line, cells }: Row) -> Result<Self, String> {
        // A spreadsheet keeps the line breaks with which a long name fits its column.
        let in_one_line = |name: &String| name.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut names: Vec<String> = cells.iter().map(in_one_line).collect();
        names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
        if names.iter().all(|name| name.is_empty() || csv::is_number(name) || csv::has_decimal_comma(name)) {
            return Err(format!("line {line} has no names of columns: add a first line such as rate,steps"));
        }
        for (index, name) in names.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
            if names[..index].contains(name) {
                return Err(format!("line {line} has the name {} twice: rename one column", safe(name)));
            }
            if name.contains('=') {
                return Err(format!(
                    "line {line}: the name of a column cannot have =, as {} has",
                    safe(name)
                ));
            }
        }
        Ok(Self { line, names })
    }

    /// The row without the columns that have no name. These must be empty, except the first, in which R and pandas number the rows.
    fn named_cells(&self, Row { line, cells }: Row, separator: char) -> Result<Row, String> {
        let (first, width, count) = (self.line, self.names.len(), cells.len());
        if count < width {
            return Err(format!(
                "line {line} has only {count} of the {width} columns of line {first}: an empty cell needs its separator too"
            ));
        }
        let mut named = Vec::new();
        for (index, cell) in cells.into_iter().enumerate() {
            if self.names.get(index).is_some_and(|name| !name.is_empty()) {
                named.push(cell);
            } else if index > 0 && !cell.is_empty() {
                return Err(format!(
                    "line {line} has a value in column {}, which has no name in line {first}. The table must begin with the names \
                     of all columns, and a value with {separator:?} needs quotes: \"0{}5\"",
                    index + 1,
                    safe(&separator.to_string())
                ));
            }
        }
        Ok(Row { line, cells: named })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(text: &str) -> Vec<Vec<String>> {
        let table = Table::parse(text).unwrap_or_else(|why| panic!("{text:?}: {why:?}"));
        [table.names].into_iter().chain(table.rows.into_iter().map(|row| row.cells)).collect()
    }

    #[test]
    fn the_same_table_comes_of_every_form() {
        for text in [
            "Größe,full name\n\"0,5\",\"Ann \"\"A\"\"\"\n2,\n",
            "Größe;full name\r0,5;Ann \"A\"\r2;",
            "Größe\tfull name\n0,5\tAnn \"A\"\n2\t\n",
            "sep=|\nGröße|full name\n0,5|Ann \"A\"\n2|\n",
            "\n;;;\nGröße ;;\"full\nname\";\n 0,5;; \"Ann \"\"A\"\"\" ;\n;;;\n2;;\"\";\n\n",
            "\"\",\"Größe\",\"full name\"\n\"1\",\"0,5\",Ann \"A\"\n\"2\",2,\n",
        ] {
            assert_eq!(cells(text), [["Größe", "full name"], ["0,5", "Ann \"A\""], ["2", ""]], "{text:?}");
        }
        assert_eq!(cells("dose, mg;n\n0,5;2\n"), [["dose, mg", "n"], ["0,5", "2"]]);
        assert_eq!(cells("a;b,c\n1,2\n"), [["a;b", "c"], ["1", "2"]]);
        assert_eq!(cells("rate\n0,5\n1\n"), [["rate"], ["0,5"], ["1"]]);
        assert_eq!(cells("name\n\"Roe, Jo\"\n"), [["name"], ["Roe, Jo"]]);
    }

    #[test]
    fn a_refusal_names_the_line_and_the_cause() {
        for (text, cause) in [
            ("a,b\n\"x\ny\",2\n0,5,2\n", "line 4 has a value in column 3"),
            ("sep=;\na;b\n1\n", "line 3 has only 1 of the 2 columns of line 2"),
            ("a,b\n1,\"2\n3,4\n", "line 2 has a quote that is not closed"),
            ("a,b\n\"1\"x,2\n", "line 2 has text behind a closing quote"),
            ("My runs\n\na,b\n\"x, y\",2\n", "line 3 has a value in column 2, which has no name in line 1"),
            ("My runs;;\na;b;c\n", "line 2 has a value in column 2"),
            ("a,a\n1,2\n", "the name a twice"),
            ("n=1,b\n1,2\n", "cannot have ="),
            ("0.1,5\n0.2,6\n", "line 1 has no names"),
            ("a,b\n", "no row"),
            ("\n", "has no line"),
            (&format!("a\n{}", "1\n".repeat(LIST_ITEMS + 1)), "more than 250000 rows"),
        ] {
            let refusal = Table::parse(text).unwrap_err().with_flags;
            assert!(refusal.contains(cause), "{cause}: {refusal}");
        }
    }

    #[test]
    fn points_between_thousands_are_named() {
        for cell in ["25.000", "1.234,5", "-1.000.000.000"] {
            assert!(has_thousands(cell), "{cell}");
        }
        for cell in ["0.125", "1234.567", "1,500", "2.50", "1.2.3", "24.12.2026", "192.168.100.200", "a.png"]
        {
            assert!(!has_thousands(cell), "{cell}");
        }
        let warning =
            Table::parse("a;b\n1,5;25.000\n1.001;1.002\n1.003;7\n").unwrap().thousands_warning().unwrap();
        assert!(warning.contains(
            "25.000 (line 2, column b), 1.001 (line 3, column a), 1.002 (line 3, column b) and 1 more"
        ));
    }
}
