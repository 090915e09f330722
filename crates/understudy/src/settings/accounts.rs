//! The settings with which jobs run under the accounts of their submitters.

use client_cli::exit::Failure;
use http_service::Role;
use node::settings::Settings;

use super::node_rows as row;
use super::values::Values;

const GROUP_BYTES: usize = 64;

/// The name goes into a file that systemd reads, and into commands that messages suggest.
pub(super) fn group(name: String) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "._-@+\\ ".contains(letter);
    let has_plain_ends = !name.is_empty() && !name.starts_with(['-', '+', ' ']) && !name.ends_with(' ');
    if !has_plain_ends || name.len() > GROUP_BYTES || !name.chars().all(is_plain) {
        return Err(format!(
            "must be the name of a Unix group: up to {GROUP_BYTES} bytes of letters, digits, spaces and . _ - @ + \\; this is {name:?}"
        ));
    }
    Ok(name)
}

pub(super) fn role(word: String) -> Result<Role, String> {
    let role = Role::parse(&word).filter(|role| matches!(role, Role::Submit | Role::Own));
    role.ok_or_else(|| format!("must be submit or own; this is {word:?}"))
}

/// Checks the values of the flags, before they are written to a file.
pub(crate) fn check_accounts(name: &str, word: Option<&str>) -> Result<(), Failure> {
    group(name.into()).map_err(|why| row::ACCOUNTS.invalid(why))?;
    word.map(|word| role(word.into())).transpose().map_err(|why| row::ACCOUNTS_ROLE.invalid(why))?;
    Ok(())
}

pub(super) fn add_to(mut settings: Settings, values: &Values) -> Result<Settings, Failure> {
    let role = values.get(&row::ACCOUNTS_ROLE)?;
    settings.accounts_group = values.get(&row::ACCOUNTS)?;
    if settings.accounts_group.is_none() {
        return match role {
            Some(Role::Own) => {
                Err(row::ACCOUNTS_ROLE.invalid("needs a group: --accounts, or worker.accounts"))
            }
            _ => Ok(settings),
        };
    }
    if settings.security.tokens.is_none() {
        return Err(row::ACCOUNTS
            .invalid("needs tokens (--token-file): without them, anybody could name any submitter"));
    }
    settings.security.members_role = Some(role.unwrap_or(Role::Submit));
    Ok(settings)
}
