//! Leaders that were late, leaders that exit or restart, and sessions with a leader that end.

#[cfg(test)]
mod late;
#[cfg(test)]
mod restart;
#[cfg(test)]
mod sessions;
