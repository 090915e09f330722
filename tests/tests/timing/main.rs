//! Promises with a time limit, and tests that need the whole machine. They
//! run one at a time, because other tests would distort the measurements.

mod container_stop;
mod crowd;
mod disks;
mod jobs;
mod lost;
mod quorum;
mod rolling;
mod updates;
