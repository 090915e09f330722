//! `people`: lists, adds and removes the people of the cluster.

use api_types::{People, Person, PersonFields};
use clap::Subcommand;
use http_service::secret;

use super::removal::{self, PATH};
use crate::requests::client::{self, Client, encoded};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, row, safe};

/// Subcommands of `people`.
#[derive(Debug, Subcommand)]
pub enum PeopleCommand {
    /// List people with their roles
    List,
    /// Print a new token for a person or a program; `invite --user` saves them the copying
    Add {
        /// Name of the person, who may exist already
        name: String,
        /// Role of all their tokens: read, own, submit or admin [default: the present one, at most submit for a new person]
        #[arg(long, value_name = "ROLE")]
        role: Option<String>,
    },
    /// Remove a person with all tokens and invitations; their jobs, schedules and secrets stay
    Remove {
        /// Name of the person
        name: String,
        /// Also cancel their jobs, and remove their schedules and secrets; works after the person is gone too
        #[arg(long)]
        end_work: bool,
    },
}

/// Runs `people`.
pub(crate) async fn run(client: &Client, command: PeopleCommand) -> Outcome {
    match command {
        PeopleCommand::List => client.print(&client.get(PATH).await?, |People { items }| {
            let rows = items.iter().map(|person| row![person.name, person.role, person.tokens]);
            output::table(&[row!["NAME", "ROLE", "TOKENS"]].into_iter().chain(rows).collect::<Vec<_>>())
        }),
        PeopleCommand::Add { name, role } => add(client, &name, role).await,
        PeopleCommand::Remove { name, end_work } => removal::run(client, &name, end_work).await,
    }
}

async fn add(client: &Client, name: &str, role: Option<String>) -> Outcome {
    let token = secret::new_token().map_err(Failure::error)?;
    let body = api_types::to_json(&PersonFields { role, token_sha256: secret::hash_text(token.as_bytes()) });
    let path = format!("{PATH}/{}/tokens", encoded(name));
    let added = client.write(&path, Some(&body)).await;
    let Person { name, role, .. } = added.map_err(client::of_newer_route)?;
    if client.json {
        output::json(&serde_json::json!({"name": name, "role": role, "token": token}))?;
    } else {
        output::print_notice(&safe(&format!(
            "{name} has the role {role}, and this new token, which cannot be shown again:"
        )));
        output::line(&token)?;
    }
    Ok(Exit::Ok)
}
