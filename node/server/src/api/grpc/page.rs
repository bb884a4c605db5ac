//! Pagination for list methods.
//!
//! A page token holds a checksum of the filters and the name of the last item on its page. It
//! refers to no server state, so any node can serve the next page.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

use prost::Message;

use crate::{
    calls::InvalidField,
    limits::{MAX_PAGE_SIZE, PAGE_BYTES, PAGE_DEFAULT, PAGE_TOKEN_BYTES},
};

/// A validated page request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Page {
    /// The name of the last item on the previous page.
    pub(super) after: Option<String>,
    /// The maximum number of items.
    pub(super) size: usize,
    filters: u64,
}

impl Page {
    /// Validates a page size and token. `filters` must be identical for all pages of a listing.
    ///
    /// # Errors
    /// Fails if `size` is negative, or if `token` is malformed or was issued for other filters.
    pub(super) fn read(size: i32, token: &str, filters: &[&str]) -> Result<Self, InvalidField> {
        let size =
            usize::try_from(size).map_err(|_| InvalidField::new("page_size", "must not be negative"))?;
        let filters = checksum(filters);
        // An oversized `page_size` is clamped rather than rejected: <https://google.aip.dev/158>.
        let size = if size == 0 { PAGE_DEFAULT } else { size.min(MAX_PAGE_SIZE) };
        if token.is_empty() {
            return Ok(Self { after: None, size, filters });
        }
        let bad = || {
            InvalidField::new("page_token", "is not valid for this list: start again without a page token")
        };
        if token.len() > PAGE_TOKEN_BYTES {
            return Err(bad());
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| bad())?;
        let (of, after) = bytes.split_at_checked(size_of::<u64>()).ok_or_else(bad)?;
        let after = String::from_utf8(after.to_vec()).map_err(|_| bad())?;
        if of != filters.to_be_bytes() {
            return Err(InvalidField::new(
                "page_token",
                "was issued for another list: use the same filters for every page",
            ));
        }
        Ok(Self { after: Some(after), size, filters })
    }

    /// Returns the number of items to fetch. The extra item shows whether there is a next page.
    pub(super) fn limit(&self) -> usize {
        self.size + 1
    }

    /// Converts as many `items` as fit within the page's count and byte limits, but at least one.
    /// Also returns the next page's token, which is empty on the last page.
    pub(super) fn fill<T, M: Message>(
        &self,
        items: &[T],
        name: impl Fn(&T) -> &str,
        show: impl Fn(&T) -> M,
    ) -> (Vec<M>, String) {
        let (mut shown, mut bytes) = (Vec::new(), 0);
        for item in items.iter().take(self.size) {
            let message = show(item);
            bytes += message.encoded_len() + ITEM_HEAD_BYTES;
            if bytes > PAGE_BYTES && !shown.is_empty() {
                break;
            }
            shown.push(message);
        }
        let last = shown.len().checked_sub(1).filter(|_| shown.len() < items.len()).map(|at| &items[at]);
        let token = last.map_or_else(String::new, |last| {
            let mut bytes = self.filters.to_be_bytes().to_vec();
            bytes.extend_from_slice(name(last).as_bytes());
            URL_SAFE_NO_PAD.encode(bytes)
        });
        (shown, token)
    }
}

/// The encoding overhead of a list item: its field tag and length prefix.
const ITEM_HEAD_BYTES: usize = 6;

/// Hashes the filters with FNV-1a, which gives the same result on every node and in every version.
fn checksum(parts: &[&str]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0xff]));
    bytes.fold(OFFSET, |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Paginates sorted `names` the way the services do.
    fn pages(names: &[String], size: i32) -> Vec<Vec<String>> {
        let mut pages = Vec::new();
        let mut token = String::new();
        loop {
            let page = Page::read(size, &token, &["default"]).expect("page request should be valid");
            let after = names.iter().filter(|name| page.after.as_ref().is_none_or(|after| *name > after));
            let found: Vec<String> = after.take(page.limit()).cloned().collect();
            let (items, next) = page.fill(&found, |name| name, String::clone);
            token = next;
            pages.push(items);
            if token.is_empty() {
                return pages;
            }
        }
    }

    proptest! {
        #[test]
        fn concatenated_pages_equal_full_list(
            names in prop::collection::btree_set("[a-z]{1,4}", 0..40), size in 1..12,
        ) {
            let names: Vec<String> = names.into_iter().collect();
            let pages = pages(&names, size);
            prop_assert!(pages.iter().all(|page| page.len() <= size as usize));
            prop_assert_eq!(pages.concat(), names);
        }

        #[test]
        fn arbitrary_token_does_not_panic(token in ".{0,40}") {
            let _ = Page::read(0, &token, &["default"]);
        }
    }

    #[test]
    fn page_is_cut_at_byte_limit() {
        let names: Vec<String> = (0..7).map(|number| number.to_string()).collect();
        let page = Page::read(100, "", &[]).expect("page request should be valid");
        let filled = |bytes: usize| page.fill(&names, |name| name, |_| "x".repeat(bytes));
        let (shown, next) = filled(PAGE_BYTES / 3);
        assert_eq!(
            (shown.len(), Page::read(0, &next, &[]).expect("next page token should be valid").after),
            (2, Some("1".to_owned()))
        );
        assert_eq!(filled(PAGE_BYTES).0.len(), 1, "page should hold at least one item");
    }

    #[test]
    fn token_for_different_filters_is_refused() {
        let items = ["a".to_owned(), "b".to_owned()];
        let page = Page::read(1, "", &["default", "sign"]).expect("page request should be valid");
        let (_, token) = page.fill(&items, |name| name, String::clone);
        assert!(Page::read(1, &token, &["default", "sign"]).is_ok());
        let error = Page::read(1, &token, &["default", "print"])
            .expect_err("token for different filters should be refused");
        assert_eq!(
            error.to_string(),
            "page_token: was issued for another list: use the same filters for every page"
        );
        assert!(Page::read(1, &token, &["defaultsign", ""]).is_err());
    }

    #[test]
    fn page_size_is_bounded() {
        assert_eq!(Page::read(0, "", &[]).expect("size 0 should be accepted").size, PAGE_DEFAULT);
        assert_eq!(Page::read(1_000, "", &[]).expect("large size should be accepted").size, MAX_PAGE_SIZE);
        assert_eq!(Page::read(i32::MAX, "", &[]).expect("large size should be accepted").size, MAX_PAGE_SIZE);
        assert!(Page::read(-1, "", &[]).is_err());
        assert!(Page::read(0, "!!", &[]).is_err());
    }
}
