//! Login by the Unix account, for a command that has neither a token nor a saved login.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use http_service::account_login::{AccountLogin, AccountSession, LOGIN_SOCKET, LoginAnswer};

use crate::requests::client::ClientFlags;
use crate::terminal::output::safe;

/// What the node of this machine has answered, if its cluster is the one that the command asks.
static OUTCOME: OnceLock<Result<OwnLogin, String>> = OnceLock::new();

pub(crate) struct OwnLogin {
    pub(crate) authority: Option<String>,
    pub(crate) session: Arc<AccountSession>,
}

/// `None` on a machine without accounts. The error says why the account has no login.
pub(crate) fn ask(waits: bool) -> Option<Result<AccountLogin, String>> {
    match LoginAnswer::ask(Path::new(LOGIN_SOCKET), waits) {
        Ok(LoginAnswer::Login(login)) => Some(Ok(login)),
        Ok(LoginAnswer::Refused(why)) => Some(Err(safe(&why))),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => Some(Err(format!("the node does not answer at {LOGIN_SOCKET}: {error}"))),
    }
}

/// Logs in, unless the flags name another cluster.
pub(crate) fn apply(flags: &mut ClientFlags) {
    let login = match ask(true) {
        Some(Ok(login)) => login,
        Some(Err(why)) => return drop(OUTCOME.set(Err(why))),
        None => return,
    };
    if !flags.server_is_given {
        flags.server.clone_from(&login.servers);
    } else if !flags.asks_only(&login.servers) {
        let why = format!("its token goes only to {}", safe(&login.servers.join(", ")));
        return drop(OUTCOME.set(Err(why)));
    }
    let session = Arc::new(AccountSession::new(LOGIN_SOCKET.into(), &login));
    OUTCOME.get_or_init(|| Ok(OwnLogin { authority: login.authority, session }));
}

/// The login of this process.
pub(crate) fn own() -> Option<&'static OwnLogin> {
    OUTCOME.get()?.as_ref().ok()
}

/// What to add to the refusal of a request for its token. `None` if the account plays no part.
pub(crate) fn advice() -> Option<String> {
    let why = match OUTCOME.get()? {
        Err(why) => why.clone(),
        Ok(_) => ask(false)?.err()?,
    };
    Some(format!("\nyou are not logged in by your account: {why}"))
}
