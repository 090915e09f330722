//! Checks of the source files: rules for code and documents, and reference pages that list exactly what the code has.

mod arrows;
mod layers;
mod reference;
mod rules;
mod stages;
