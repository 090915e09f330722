//! Leaders that were late, and leaders that exit or restart.

#[cfg(test)]
mod late;
#[cfg(test)]
mod restart;
