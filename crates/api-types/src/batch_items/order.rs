//! The order of a table's rows and of a plot's axis: numbers, then other texts, then empty cells and `NaN`, in either direction.

use std::cmp::Ordering;

use super::number_of;

/// What a cell is sorted by.
#[derive(PartialEq, PartialOrd)]
pub enum CellOrder<'a> {
    /// The integer tells numbers apart that are too long for a float.
    Number(f64, i128),
    Text(&'a str),
    Missing,
}

impl<'a> CellOrder<'a> {
    #[must_use]
    pub fn of(text: &'a str) -> Self {
        match number_of(text) {
            Some(number) => Self::Number(number, text.parse().unwrap_or(number as i128)),
            None if text.is_empty() || text.eq_ignore_ascii_case("nan") => Self::Missing,
            None => Self::Text(text),
        }
    }

    #[must_use]
    pub fn compare(&self, other: &Self, is_descending: bool) -> Ordering {
        let order = self.partial_cmp(other).unwrap_or(Ordering::Equal);
        let is_alike = std::mem::discriminant(self) == std::mem::discriminant(other);
        if is_descending && is_alike { order.reverse() } else { order }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_by_size_and_missing_values_last() {
        let sorted = |texts: &str, is_descending| {
            let mut texts: Vec<&str> = texts.split(',').collect();
            texts.sort_by(|a, b| CellOrder::of(a).compare(&CellOrder::of(b), is_descending));
            texts.join(",")
        };
        let texts = "NaN,10,b,,9,1e-3,Infinity,a,-2";
        assert_eq!(sorted(texts, false), "-2,1e-3,9,10,Infinity,a,b,NaN,");
        assert_eq!(sorted(texts, true), "Infinity,10,9,1e-3,-2,b,a,NaN,");
        assert_eq!(sorted("9007199254740993,9007199254740992", false), "9007199254740992,9007199254740993");
    }
}
