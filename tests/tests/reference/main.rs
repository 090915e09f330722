//! Compares the reference pages with the code: each listed item must exist, and each existing item must be listed.

mod http;
mod metrics;
