//! Simulated histories of whole clusters.

mod determinism;
mod mutants;
mod regressions;
mod seeds;
mod short;
