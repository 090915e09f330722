//! `secret`: stores, lists and removes values that jobs get as variables.

use std::io::{self, BufRead as _, Read as _};

use api_types::{Secret, SecretFields, Secrets};
use clap::{Args, Subcommand};
use http_service::ApiRequest;
use protocol::secret::{VALUE_BYTES, check_name};
use rustix::termios::{self, LocalModes, OptionalActions};

use crate::requests::client::{self, Client, PATIENCE, encoded};
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::output::{self, row};
use crate::terminal::warnings;

/// Most bytes that are read: the longest value in UTF-16, with a byte-order mark and a line end.
const INPUT_BYTES: usize = 2 * VALUE_BYTES + 6;
/// Linux cuts a typed line at this length.
const TERMINAL_LINE_BYTES: usize = 4096;

/// Subcommands of `secret`.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Store standard input as a secret, or ask for the value
    Set(OneSecret),
    /// List the names of secrets
    List(Owner),
    /// Remove a secret
    Remove(OneSecret),
}

#[derive(Debug, Args)]
pub struct OneSecret {
    /// Name of the secret and of its variable, such as DB_PASSWORD
    name: String,
    #[command(flatten)]
    owner: Owner,
}

#[derive(Debug, Args)]
pub struct Owner {
    /// Act for this submitter; needs the role admin
    #[arg(long, value_name = "NAME")]
    submitter: Option<String>,
}

impl Owner {
    fn path(&self, rest: &str) -> String {
        let query = self.submitter.as_ref().map(|name| format!("?submitter={}", encoded(name)));
        format!("/api/v1/secrets{rest}{}", query.unwrap_or_default())
    }
}

impl OneSecret {
    /// The name is checked here, because `NAME=VALUE` in a path would reach the logs.
    fn path(&self) -> Result<String, Failure> {
        check_name(&self.name)
            .map_err(|why| Failure::usage(format!("NAME {why}; the value is read from standard input")))?;
        Ok(self.owner.path(&format!("/{}", self.name)))
    }
}

/// Runs `secret`.
pub(crate) async fn run(client: &Client, command: SecretCommand) -> Outcome {
    match command {
        SecretCommand::List(owner) => {
            let answer = client.get(&owner.path("")).await.map_err(client::of_newer_route)?;
            let exit = client.print(&answer, list)?;
            warnings::print(&answer.warnings);
            Ok(exit)
        }
        SecretCommand::Set(secret) => {
            let path = secret.path()?;
            let value = read_value(&format!("the value of {}", secret.name))
                .await
                .map_err(|error| Failure::usage(format!("reading the value: {error}")))?;
            let body = api_types::to_json(&SecretFields { value });
            let exit = change(client, ApiRequest::put(&path).body(&body), "set").await?;
            crate::terminal::notes::print(&format!(
                "a job gets it with --secret {}",
                output::safe(&secret.name)
            ));
            Ok(exit)
        }
        SecretCommand::Remove(secret) => change(client, ApiRequest::delete(&secret.path()?), "removed").await,
    }
}

fn list(Secrets { items, .. }: &Secrets) -> Result<(), Failure> {
    let has_notes = items.iter().any(|secret| secret.unusable);
    let mut rows = vec![row!["NAME", "SET", "SUBMITTER"]];
    if has_notes {
        rows[0].push("NOTE".into());
    }
    for secret in items {
        let mut cells = row![secret.name, secret.set_at, secret.submitter];
        if has_notes {
            cells.push(if secret.unusable { "unusable" } else { "" }.into());
        }
        rows.push(cells);
    }
    output::table(&rows)
}

async fn change(client: &Client, request: ApiRequest<'_>, done: &str) -> Outcome {
    let answer = client.api.json(request.with_patience(PATIENCE)).await.map_err(client::of_newer_route)?;
    client
        .print(&answer, |secret: &Secret| output::line(&format!("{} is {done}", output::safe(&secret.name))))
}

/// Reads standard input, or one line of a terminal without showing it. Line ends at the end are no part of the value, as in `$(cat)`.
pub(crate) async fn read_value(what: &str) -> io::Result<String> {
    let terminal = termios::tcgetattr(io::stdin()).ok().map(SavedModes);
    if let Some(SavedModes(modes)) = &terminal {
        let mut hidden = modes.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
        output::print_notice(&format!("type {what} as one line; it is not shown"));
    }
    let is_terminal = terminal.is_some();
    // Ctrl-C is noticed only while this thread is free.
    tokio::task::spawn_blocking(move || read_input(is_terminal)).await?
}

/// Restores the modes of the terminal, also after Ctrl-C.
struct SavedModes(termios::Termios);

impl Drop for SavedModes {
    fn drop(&mut self) {
        // Further pasted lines must not reach the shell. A terminal that is gone needs no modes.
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Flush, &self.0);
    }
}

fn read_input(is_terminal: bool) -> io::Result<String> {
    let (mut input, mut bytes) = (io::stdin().lock().take(INPUT_BYTES as u64 + 1), Vec::new());
    if is_terminal {
        let read = input.read_until(b'\n', &mut bytes)?;
        let has_more = rustix::io::ioctl_fionread(io::stdin()).is_ok_and(|left| left > 0);
        if read >= TERMINAL_LINE_BYTES || has_more {
            return Err(io::Error::other("it is too long for one line; give it as a file, with < FILE"));
        }
    } else if input.read_to_end(&mut bytes)? > INPUT_BYTES {
        return Err(io::Error::other(format!("it has more than {VALUE_BYTES} bytes")));
    }
    let text = text::file::text(&bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(text.replace("\r\n", "\n").trim_end_matches('\n').to_string())
}
