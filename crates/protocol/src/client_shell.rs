//! What a program inherits from the shell in which its job was typed. It applies only under [accounts](crate::accounts).

use alloc::format;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The level from which on a job keeps it.
pub const LEVEL: u16 = 7;
/// Its name in a submission.
pub const FIELD: &str = "client_shell";
/// The stack without a limit, as Linux writes it.
const UNLIMITED: u64 = u64::MAX;

/// The value of [`FIELD`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientShell {
    /// At most `0o777`.
    pub umask: u32,
    /// The soft limit of the stack. It applies if the node's is lower.
    pub stack_bytes: u64,
}

impl ClientShell {
    /// Reads an object such as `{"umask": "027", "stack": "unlimited"}`.
    #[must_use]
    pub fn parse(value: &Value) -> Option<Self> {
        let members = value.as_object().filter(|members| members.len() == 2)?;
        let umask = u32::from_str_radix(members.get("umask")?.as_str()?, 8).ok()?;
        let stack = members.get("stack")?;
        let stack_bytes = if stack == "unlimited" { UNLIMITED } else { stack.as_u64()? };
        (umask <= 0o777).then_some(Self { umask, stack_bytes })
    }

    /// The form that [`Self::parse`] reads.
    #[must_use]
    pub fn to_json(self) -> Value {
        let stack = if self.stack_bytes == UNLIMITED { json!("unlimited") } else { json!(self.stack_bytes) };
        json!({"umask": format!("{:03o}", self.umask), "stack": stack})
    }
}
