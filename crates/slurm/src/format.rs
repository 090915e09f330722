//! The formats of `squeue` and `sinfo`, such as `%.18i %t`.

use crate::{Refusal, Result};

/// The widest column.
pub(crate) const MAX_WIDTH: usize = 4_096;

/// The letter of a column, its heading, and what gives its values.
pub(crate) type Column<T> = (char, &'static str, T);

pub(crate) struct Format<T> {
    fields: Vec<Field<T>>,
    end: String,
}

struct Field<T> {
    before: String,
    column: Column<T>,
    /// 0 means as wide as the value.
    width: usize,
    is_right: bool,
}

impl<T: Copy> Format<T> {
    pub(crate) fn read(mut text: &str, columns: &[Column<T>]) -> Result<Self> {
        if text == "%all" {
            return Err(Refusal::unsupported("The format %all"));
        }
        let mut fields = Vec::new();
        while let Some((before, field)) = text.split_once('%') {
            let sized = field.trim_start_matches(['.', '-']);
            let (digits, rest) = sized.split_at(sized.bytes().take_while(u8::is_ascii_digit).count());
            let column = columns.iter().find(|column| rest.starts_with(column.0));
            let known = columns.iter().map(|column| format!("%{}", column.0));
            let column = *column.ok_or_else(|| Refusal::unknown_column(&format!("%{rest:.1}"), known))?;
            let width = digits.parse().unwrap_or(0).min(MAX_WIDTH);
            fields.push(Field { before: before.into(), column, width, is_right: field.starts_with('.') });
            text = &rest[1..];
        }
        Ok(Self { fields, end: text.into() })
    }

    pub(crate) fn has_any(&self, letters: &str) -> bool {
        self.fields.iter().any(|field| letters.contains(field.column.0))
    }

    pub(crate) fn line(&self, value: impl Fn(Column<T>) -> String) -> String {
        let cells = self.fields.iter().map(|&Field { ref before, column, width, is_right }| {
            let value = printable(&value(column));
            match (width, is_right) {
                (0, _) => format!("{before}{value}"),
                (_, true) => format!("{before}{value:>width$.width$}"),
                (_, false) => format!("{before}{value:<width$.width$}"),
            }
        });
        cells.collect::<String>() + &self.end + "\n"
    }

    pub(crate) fn heading(&self, is_hidden: bool) -> String {
        if is_hidden { String::new() } else { self.line(|column| column.1.into()) }
    }
}

/// Other people's names of jobs must neither add lines nor control the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}
