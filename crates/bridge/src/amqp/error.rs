//! Errors of the AMQP bridge.

/// The bridge cannot take messages.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AmqpError {
    /// The server's address could not be looked up.
    #[error("looking for the server: {0}")]
    Discover(String),
    /// The server cannot be reached, or the connection ended.
    #[error("speaking with the server: {why}")]
    Server {
        /// The message of the server or of the system.
        why: String,
    },
    /// A job took longer than the server waits for an acknowledgement.
    #[error(
        "the server took messages back because their jobs take longer than its consumer_timeout; the jobs go on, and \
         docs/amqp.md says how to raise it: {why}"
    )]
    TakenBack {
        /// The server's message, which contains the limit.
        why: String,
    },
    /// The server cancelled the consumer without giving a reason.
    #[error(
        "the server ended the subscription: its queue was deleted, or it took back a message whose job takes long"
    )]
    Cancelled,
    /// The server refuses the queue. Retrying does not help.
    #[error("opening the queue: {0}")]
    Queue(String),
}

impl AmqpError {
    pub(super) fn server(cause: impl ToString) -> Self {
        Self::Server { why: cause.to_string() }
    }

    /// Converts the error that closed a consuming channel.
    pub(super) fn of(cause: lapin::Error) -> Self {
        match cause.kind() {
            // Other faults have the same reply code, so only the text identifies this one.
            lapin::ErrorKind::ProtocolError(message)
                if message.get_message().as_str().contains("delivery acknowledgement") =>
            {
                Self::TakenBack { why: message.get_message().to_string() }
            }
            _ => Self::server(cause),
        }
    }
}
