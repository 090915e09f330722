//! Guards with the real libzmq on both sides, and raw sockets for misbehaving peers.

#[cfg(test)]
mod backpressure;
#[cfg(test)]
mod connections;
#[cfg(test)]
mod corpus;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod messages;
#[cfg(test)]
mod ports;
#[cfg(test)]
mod publish;
#[cfg(test)]
mod slow;
