//! A batch as a table of parameters and values, which the node sorts.

use crate::BatchStep;

/// Stands before the name of a parameter in the name of its column.
pub const PARAMETER_PREFIX: &str = "parameter.";
/// The table ends with the job or chunk that brings it past so many items.
pub const TABLE_ITEMS: usize = 10_000;
/// Most columns of parameters, and most of values.
pub const TABLE_COLUMNS: usize = 32;
/// Most points of its plot.
pub const TABLE_POINTS: usize = 2_000;

objects! {
    /// Some rows of a batch, and the points of a plot.
    pub struct BatchTable {
        /// The columns `parameter.NAME`.
        pub parameters: Vec<String>,
        /// The columns `value.NAME`, and `value` if a Python call returned something other than a dictionary.
        pub values: Vec<String>,
        /// Up to 50.
        pub rows: Vec<TableRow>,
        /// The rows on all pages.
        pub total: u32,
        /// Null if no value is a number.
        pub plot: Option<TablePlot>,
        /// What the table leaves out, for people. Empty if it is complete.
        pub omissions: Vec<String>,
    }

    pub struct TableRow {
        /// The job, or the item of a chunk.
        pub step: BatchStep,
        /// Of a Python function, such as `train(3)`.
        pub call: Option<String>,
        /// One text for each of those columns.
        pub parameters: Vec<String>,
        pub values: Vec<String>,
    }

    pub struct TablePlot {
        /// The columns of the axes.
        pub x: String,
        pub y: String,
        /// The columns that each axis could have.
        pub x_choices: Vec<String>,
        pub y_choices: Vec<String>,
        /// Of the first 2,000 rows that have an `x` and a finite `y`.
        pub points: Vec<TablePoint>,
        /// All such rows.
        pub total: u32,
    }

    pub struct TablePoint {
        /// Its place among the sorted rows, from 0.
        pub row: u32,
        pub x: String,
        pub y: String,
    }
}
