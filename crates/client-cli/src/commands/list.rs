//! Prints a list that nodes give in pages: one page, or all of them if a program reads it.

use std::io::IsTerminal as _;

use api_types::{Answer, Page, to_json};
use clap::Args;
use protocol::WarningCode;
use serde::de::DeserializeOwned;

use crate::requests::client::{Client, PAGE_ITEMS, with_query};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, table, warnings};

/// Items of a page if `--limit` is not given.
const DEFAULT_ITEMS: usize = 50;

/// Which part of a list is printed.
#[derive(Debug, Args)]
pub struct PageFlags {
    /// List only so many, at most 500 [default: 50 on a terminal and with --json, else all]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Next page: the value that the previous one ends with
    #[arg(long, value_name = "NEXT")]
    after: Option<String>,
}

/// Prints the list at `path`. `rows` makes a table with its header, and is told whether the items are all that is printed.
pub(crate) async fn print<T: DeserializeOwned + Default>(
    client: &Client,
    path: &str,
    flags: &PageFlags,
    state_column: usize,
    rows: impl Fn(&[T], bool) -> Vec<Vec<String>>,
) -> Outcome {
    if flags.limit.is_some() || client.json || std::io::stdout().is_terminal() {
        let page = full_page(client, path, flags.limit.unwrap_or(DEFAULT_ITEMS), flags.after.clone()).await?;
        if client.json && flags.limit.is_none() && flags.after.is_none() && page.next.is_some() {
            let text = format!(
                "only the first {DEFAULT_ITEMS} are listed; give --limit, and `next` of the answer as --after for more"
            );
            warnings::warn(WarningCode::ListCut, text);
        }
        return client.print(&page, |page| {
            output::table_with_states(&rows(&page.items, true), state_column)?;
            output::next_page(page.next.as_ref())
        });
    }
    let (mut after, mut widths) = (flags.after.clone(), Vec::new());
    loop {
        let page = full_page(client, path, PAGE_ITEMS, after).await?.value;
        let is_whole = widths.is_empty() && page.next.is_none();
        output::bytes(continued(rows(&page.items, is_whole), &mut widths).as_bytes())?;
        after = page.next;
        if after.is_none() {
            return Ok(Exit::Ok);
        }
    }
}

/// Reads `limit` items, or the rest of the list. A node answers with fewer if its search takes long.
async fn full_page<T: DeserializeOwned + Default>(
    client: &Client,
    path: &str,
    limit: usize,
    mut after: Option<String>,
) -> Result<Answer<Page<T>>, Failure> {
    let (mut items, mut sent) = (Vec::new(), Vec::new());
    loop {
        let wanted = (limit - items.len()).to_string();
        let path = with_query(path, [("limit", Some(&*wanted)), ("after", after.as_deref())]);
        let Answer::<Page<Answer<T>>> { value: page, mut json } = client.get(&path).await?;
        for item in page.items {
            items.push(item.value);
            sent.push(item.json);
        }
        after = page.next;
        if after.is_none() || items.len() >= limit {
            if let Some(all) = json.get_mut("items") {
                *all = to_json(&sent);
            }
            return Ok(Answer { value: Page { items, next: after, rev: page.rev }, json });
        }
    }
}

/// Formats the next part of a table: only the first has the header, and no column gets narrower than in `widths`.
fn continued(mut rows: Vec<Vec<String>>, widths: &mut Vec<usize>) -> String {
    let is_first = widths.is_empty();
    for (title, width) in rows.iter_mut().take(1).flatten().zip(&*widths) {
        *title = " ".repeat(*width);
    }
    *widths = table::widths(&rows);
    table::aligned(&rows).split_inclusive('\n').skip(usize::from(!is_first)).collect()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::RawQuery;
    use axum::routing::get;
    use serde_json::json;

    use super::*;
    use crate::terminal::output::row;

    #[test]
    fn a_table_in_parts_has_one_header_and_keeps_its_columns() {
        let mut widths = Vec::new();
        assert_eq!(continued(vec![row!["A", "B"], row!["long", 1]], &mut widths), "A     B\nlong  1\n");
        assert_eq!(continued(vec![row!["A", "B"], row!["x", 2]], &mut widths), "x     2\n");
    }

    #[tokio::test]
    async fn short_and_empty_pages_of_a_long_search_are_joined() {
        let answer = async |RawQuery(query): RawQuery| match query.as_deref().unwrap() {
            "limit=2" => r#"{"items": [1], "next": "a", "rev": "1"}"#,
            "limit=1&after=a" | "limit=2&after=a" => r#"{"items": [], "next": "b", "rev": "2"}"#,
            _ => r#"{"items": [2], "next": "c", "rev": "3"}"#,
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, Router::new().route("/list", get(answer))).await });
        let client = Client::new(vec![url], None, false).unwrap();
        let page = full_page::<u8>(&client, "/list", 2, None).await.unwrap();
        assert_eq!(
            (&page.items, &page.json),
            (&vec![1, 2], &json!({"items": [1, 2], "next": "c", "rev": "3"}))
        );
        assert_eq!(client.list::<u8>("/list", 2).rest().await.unwrap(), [1, 2]);
    }
}
