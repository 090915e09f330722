//! People, their secrets, and invitations.

use crate::{Warning, is_default};

objects! {
    /// Somebody who was added to the cluster. The names in token files are not among them.
    pub struct Person {
        pub name: String,
        /// `read`, `own`, `submit` or `admin`.
        pub role: String,
        /// Number of tokens.
        pub tokens: u32,
    }

    /// What the machine of a node with accounts knows of a name.
    pub struct PersonAccount {
        /// It has a Unix account of that name.
        pub exists: bool,
        /// The account is in the group, so it can log in without a token.
        pub is_member: bool,
        /// The name has a line in the node's token file.
        pub is_in_token_file: bool,
    }

    /// A secret without its value, which no route returns.
    pub struct Secret {
        pub name: String,
        pub submitter: String,
        pub set_at: String,
        /// The key of the node that answers does not decrypt it.
        #[serde(skip_serializing_if = "is_default")]
        pub unusable: bool,
    }

    /// Secrets by submitter and name.
    pub struct Secrets {
        pub items: Vec<Secret>,
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<Warning>,
    }

    /// A new value of a secret.
    pub struct SecretFields {
        /// 6 bytes to 16 KiB of text.
        pub value: String,
    }

    /// All people, by name.
    pub struct People {
        pub items: Vec<Person>,
    }

    /// A token for a person, who may be new.
    pub struct PersonFields {
        /// The role of all tokens of the person. Without one, the present role. A new person gets `submit`, or the
        /// lower role that the name has in the token file or from `worker.accounts_role`.
        pub role: Option<String>,
        /// The SHA-256 of a token of 32 to 512 characters, in hexadecimal.
        pub token_sha256: String,
    }

    /// An invitation to make.
    pub struct InvitationFields {
        /// `node`, `ephemeral` or `user`.
        pub kind: String,
        /// The name of the person, for the kind `user`.
        pub user: Option<String>,
        /// As for a token.
        pub role: Option<String>,
        /// How long it is valid, such as `7d`; `1d` if it is not given.
        pub expires: Option<String>,
    }

    /// An invitation.
    pub struct Invitation {
        pub id: String,
        /// `node`, `ephemeral` or `user`.
        pub kind: String,
        pub user: Option<String>,
        pub role: Option<String>,
        pub expires_at: String,
        /// The text for `join` or `login`. Only the answer that makes it has it.
        pub invitation: Option<String>,
        /// `HOST:PORT` of a node that takes it. Only that answer has it.
        pub address: Option<String>,
    }

    /// The invitations that have not expired, those that expire first at the top.
    pub struct Invitations {
        pub items: Vec<Invitation>,
    }
}
