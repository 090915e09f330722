//! Tests of the compose file as users start it, and of jobs that call Docker. Without Docker, each test prints `not run: no Docker` and passes.
//! `scripts/stages/container-tests` counts these lines.

mod compose;
mod faults;
mod images;
mod jobs;
mod lab;
mod memory;
mod package;
mod queue;
mod service;
