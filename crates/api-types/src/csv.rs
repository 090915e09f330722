//! Reads and writes the rows of CSV files (RFC 4180), with any separator and the line ends of any system. Unlike the usual libraries,
//! it refuses a quote that is not closed, which would turn all following rows into one cell.

/// Separators that spreadsheets write. Of two that fit a file the first counts, because cells often have the later ones.
pub const SEPARATORS: [char; 3] = ['\t', ';', ','];
/// Most cells in a row, as in a spreadsheet.
const ROW_CELLS: usize = 16_384;

/// A row that is not empty.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// The line on which it begins, from 1.
    pub line: usize,
    pub cells: Vec<String>,
}

/// Reads one row after the other.
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a str,
    separator: char,
    line: usize,
}

impl<'a> Reader<'a> {
    #[must_use]
    pub fn new(text: &'a str, separator: char) -> Self {
        Self { rest: text, separator, line: 1 }
    }

    /// The next row in which a cell has text.
    ///
    /// # Errors
    /// A quote is misplaced, or the row has too many cells.
    pub fn row(&mut self) -> Result<Option<Row>, String> {
        while !self.rest.is_empty() {
            let mut row = Row { line: self.line, cells: vec![self.cell()?] };
            while let Some(rest) = self.rest.strip_prefix(self.separator) {
                self.rest = rest;
                row.cells.push(self.cell()?);
                if row.cells.len() > ROW_CELLS {
                    return Err(format!("line {} has more than {ROW_CELLS} cells", row.line));
                }
            }
            self.rest = self.rest.strip_prefix("\r\n").or_else(|| self.rest.get(1..)).unwrap_or_default();
            self.line += 1;
            if row.cells.iter().any(|cell| !cell.is_empty()) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Reads up to the separator or the end of the line. Blanks around a cell count only inside its quotes.
    fn cell(&mut self) -> Result<String, String> {
        let ends = [self.separator, '\n', '\r'];
        let is_blank = |c: char| c.is_whitespace() && !ends.contains(&c);
        let Some(mut rest) = self.rest.trim_start_matches(is_blank).strip_prefix('"') else {
            let (cell, rest) = self.rest.split_at(self.rest.find(ends).unwrap_or(self.rest.len()));
            self.rest = rest;
            return Ok(cell.trim().to_string());
        };
        let (mut cell, line) = (String::new(), self.line);
        loop {
            let (text, behind) =
                rest.split_once('"').ok_or_else(|| format!("line {line} has a quote that is not closed"))?;
            cell.push_str(text);
            rest = behind;
            let Some(behind) = behind.strip_prefix('"') else { break };
            cell.push('"');
            rest = behind;
        }
        self.line += cell.matches('\n').count();
        self.rest = rest.trim_start_matches(is_blank);
        if self.rest.is_empty() || self.rest.starts_with(ends) {
            return Ok(cell);
        }
        Err(format!("line {line} has text behind a closing quote: inside quotes, write a quote as \"\""))
    }
}

/// The first cell of a text, and the rest from its separator or line end on. `None` if a quote is misplaced.
#[must_use]
pub fn first_cell(text: &str, separator: char) -> Option<(String, &str)> {
    let mut reader = Reader::new(text, separator);
    let cell = reader.cell().ok()?;
    Some((cell, reader.rest))
}

/// A row without its line end. A cell with any usual separator has quotes, because the reader may expect another one.
pub fn row<T: AsRef<str>>(cells: impl IntoIterator<Item = T>, separator: char) -> String {
    let written = |cell: T| {
        let cell = cell.as_ref();
        let is_special = |c: char| c == separator || SEPARATORS.contains(&c) || "\"\n\r".contains(c);
        match cell.contains(is_special) || cell.trim() != cell {
            true => format!("\"{}\"", cell.replace('"', "\"\"")),
            false => cell.to_string(),
        }
    };
    cells.into_iter().map(written).collect::<Vec<_>>().join(&separator.to_string())
}

/// The cell with an apostrophe before all that a spreadsheet would run as a formula. One that expects another separator ignores the
/// quotes, and splits the cell. A formula that has apostrophes already gets one more, so that [`without_apostrophes`] can undo this.
#[must_use]
pub fn without_formula(cell: &str, separator: char) -> String {
    let cell = with_inner_formulas(cell, |before, part| {
        // Lists and `ls -l` have lines that begin with a sign and call nothing.
        let is_harmless = before == separator || (before == '\n' && !part.contains(['=', '(', '|']));
        if is_harmless && !part.starts_with('\'') { part.to_string() } else { format!("'{part}") }
    });
    if is_formula(&cell) { format!("'{cell}") } else { cell }
}

/// The cell as it was before [`without_formula`].
#[must_use]
pub fn without_apostrophes(cell: &str) -> String {
    let cell = cell.strip_prefix('\'').filter(|rest| is_formula(rest)).unwrap_or(cell);
    with_inner_formulas(cell, |_, part| part.strip_prefix('\'').unwrap_or(part).to_string())
}

/// Replaces each formula that follows a separator or a line break. `replace` gets that character too.
fn with_inner_formulas(cell: &str, replace: impl Fn(char, &str) -> String) -> String {
    let is_break = |c: char| c == '\n' || SEPARATORS.contains(&c);
    let mut text = String::with_capacity(cell.len());
    for part in cell.split_inclusive(is_break) {
        match text.chars().next_back() {
            Some(before)
                if is_formula(
                    part.trim_start_matches('\'')
                        .trim_start_matches('"')
                        .trim_end_matches(|c| is_break(c) || ")]}".contains(c)),
                ) =>
            {
                text.push_str(&replace(before, part))
            }
            _ => text.push_str(part),
        }
    }
    text
}

/// Returns true for a formula, also behind apostrophes.
fn is_formula(text: &str) -> bool {
    let text = text.trim_start_matches('\'').trim();
    text.starts_with(['=', '+', '-', '@']) && !is_number(text) && !has_decimal_comma(text)
}

/// Returns true for a number as programs write it: `-3`, `0.5`, `1e-3`.
#[must_use]
pub fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| b"0123456789+-.eE".contains(&byte)) && text.parse::<f64>().is_ok()
}

/// Returns true for a number such as `0,5`.
#[must_use]
pub fn has_decimal_comma(text: &str) -> bool {
    text.split_once(',').is_some_and(|(whole, part)| {
        let is_digit = |c: char| c.is_ascii_digit();
        whole.ends_with(is_digit) && part.starts_with(is_digit) && is_number(&format!("{whole}.{part}"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_formula_becomes_text_and_a_number_stays() {
        for formula in ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "'-x", "--verbose", "-inf"] {
            assert_eq!(without_formula(formula, ','), format!("'{formula}"));
        }
        for other in ["-1", "+0.5", "-0,5", "-1e-3", "a=b", "", "'a'", "a,-b", "[1;-2]", "a\n- b"] {
            assert_eq!(without_formula(other, ','), other);
        }
    }

    proptest! {
        #[test]
        fn no_other_separator_finds_a_formula_and_the_cell_can_be_restored(
            cell in "[a1 '\"=+(),;\t\n-]{0,8}",
            separator in proptest::sample::select(&SEPARATORS[..]),
        ) {
            let written = without_formula(&cell, separator);
            prop_assert_eq!(without_apostrophes(&written), cell);
            for other in SEPARATORS.into_iter().filter(|other| *other != separator) {
                let line = row(["x", &written], separator);
                prop_assert!(!line.split([other, '\n']).any(|part| part.trim_start_matches('"').starts_with('=')), "{line:?}");
            }
        }

        #[test]
        fn a_written_row_is_read_back_as_it_was(
            cells in proptest::collection::vec("[a ä\",;\t\r\n]{0,6}", 0..5),
            separator in proptest::sample::select(&SEPARATORS[..]),
        ) {
            let cells = [vec!["x".to_string()], cells].concat();
            let text = row(&cells, separator);
            prop_assert_eq!(Reader::new(&text, separator).row(), Ok(Some(Row { line: 1, cells })));
        }
    }
}
