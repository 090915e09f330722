//! Reads a list of the API one page at a time.

use api_types::{Job, Page};
use http_service::ApiError;
use serde::de::DeserializeOwned;

use crate::requests::client::{Client, PAGE_ITEMS, with_query};

/// The items of a list that have not been taken yet.
pub(crate) struct List<'a, T> {
    client: &'a Client,
    /// With the size of a page.
    path: String,
    /// No page is read once this is 0.
    left: usize,
    page: std::vec::IntoIter<T>,
    after: Option<String>,
    /// The node may have items beyond the pages that were read.
    pub(crate) has_more: bool,
}

impl Client {
    /// The first `most` items of a list, rounded up to whole pages.
    pub(crate) fn list<T>(&self, path: &str, most: usize) -> List<'_, T> {
        let path = with_query(path, [("limit", Some(&*most.min(PAGE_ITEMS).to_string()))]);
        List { client: self, path, left: most, page: Vec::new().into_iter(), after: None, has_more: true }
    }

    /// The newest job of a list.
    pub(crate) async fn first_job(&self, path: &str) -> Result<Option<Job>, ApiError> {
        self.list(path, 1).next().await
    }
}

impl<T: DeserializeOwned + Default> List<'_, T> {
    pub(crate) async fn next(&mut self) -> Result<Option<T>, ApiError> {
        // A page can be short or empty: a node searches only for a limited time.
        while self.page.len() == 0 && self.has_more && self.left > 0 {
            let page: Page<T> =
                self.client.get(&with_query(&self.path, [("after", self.after.as_deref())])).await?;
            self.left = self.left.saturating_sub(page.items.len());
            self.has_more = page.next.is_some();
            (self.page, self.after) = (page.items.into_iter(), page.next);
        }
        Ok(self.page.next())
    }

    /// The next items that are wanted, up to `count`.
    pub(crate) async fn find(
        &mut self,
        count: usize,
        is_wanted: impl Fn(&T) -> bool,
    ) -> Result<Vec<T>, ApiError> {
        let mut found = Vec::new();
        while found.len() < count
            && let Some(item) = self.next().await?
        {
            found.extend(is_wanted(&item).then_some(item));
        }
        Ok(found)
    }

    pub(crate) async fn rest(&mut self) -> Result<Vec<T>, ApiError> {
        self.find(usize::MAX, |_| true).await
    }
}
