//! What all handlers share: requests, bodies and answers, who may ask, and requests to other nodes.

pub(crate) mod access;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod forwarding;
pub(crate) mod lists;
pub(crate) mod owners;
pub(crate) mod peers;
pub(crate) mod response;
