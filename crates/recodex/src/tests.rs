//! Tests of ReCodEx's front ends and workers without sockets.

mod asking;
mod fixture;
mod telling;
mod working;
