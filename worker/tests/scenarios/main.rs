//! Scenarios for the state machines of this package.

mod attached;
mod guests;
mod handover;
mod minds;
mod slow_links;
mod terminated;
mod time_limits;
