//! Reads paginated lists.

use rollcall_server::limits::MAX_PAGE_SIZE;

use super::{CliError, overload};

/// Returns the page size to request when at most `limit` items are wanted.
pub(super) fn size(limit: Option<usize>) -> i32 {
    limit.map_or(MAX_PAGE_SIZE, |limit| limit.clamp(1, MAX_PAGE_SIZE)) as i32
}

/// Reads all items, up to `limit`. `ask` takes a page token and returns that page's items and the
/// next page's token. A page that an overloaded node refuses is requested again.
///
/// # Errors
/// Returns the first other error from `ask`, or the refusal if it persists.
pub(super) async fn read<T>(
    limit: Option<usize>,
    mut ask: impl AsyncFnMut(String) -> Result<(Vec<T>, String), CliError>,
) -> Result<Vec<T>, CliError> {
    read_without_retries(limit, async |page_token: String| {
        overload::retry(async || ask(page_token.clone()).await).await
    })
    .await
}

/// Like [`read`], for optional information that is not worth waiting for.
///
/// # Errors
/// Returns the first error from `ask`.
pub(super) async fn read_without_retries<T>(
    limit: Option<usize>,
    mut ask: impl AsyncFnMut(String) -> Result<(Vec<T>, String), CliError>,
) -> Result<Vec<T>, CliError> {
    let (mut items, mut page_token) = (Vec::new(), String::new());
    loop {
        let (more, next) = ask(page_token).await?;
        items.extend(more);
        let is_enough = limit.is_some_and(|limit| items.len() >= limit);
        if next.is_empty() || is_enough {
            items.truncate(limit.unwrap_or(usize::MAX));
            return Ok(items);
        }
        page_token = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pagination_stops_at_last_page_or_limit() {
        for (limit, expected) in [(None, 6), (Some(4), 4), (Some(10), 6), (Some(0), 0)] {
            let mut asked = Vec::new();
            let items = read(limit, async |page_token: String| {
                let next = ["2", "3", ""][asked.len()].to_owned();
                asked.push(page_token);
                Ok((vec![asked.len(); 2], next))
            });
            assert_eq!(items.await.expect("reading pages should succeed"), [1, 1, 2, 2, 3, 3][..expected]);
            assert_eq!(asked, ["", "2", "3"][..asked.len()]);
            assert_eq!(asked.len(), if expected == 6 { 3 } else { expected.div_ceil(2).max(1) });
        }
        assert_eq!([None, Some(0), Some(7), Some(5_000)].map(size), [1_000, 1, 7, 1_000]);
    }
}
