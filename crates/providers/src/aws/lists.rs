//! Lists the resources in a region, for discovery. Each list is bounded, and marked if it was truncated.

pub(crate) mod sns;

use mesh_core::diagnostics::Diagnostic;

use super::error::ReadError;

/// Maximum number of pages of one list. More items would not fit into an answer anyway.
const PAGES_MAX: usize = 16;
/// Maximum number of concurrent describe calls.
pub const CONCURRENCY_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing<T> {
    pub items: Vec<T>,
    pub truncated: bool,
}

impl<T> Listing<T> {
    fn new() -> Self {
        Self { items: Vec::new(), truncated: false }
    }

    /// Reads up to `max` items of a paginated call. `page` takes a pagination token, and returns the items and the
    /// token of the next page.
    pub async fn read<F>(max: usize, page: impl Fn(Option<String>) -> F) -> Result<Self, ReadError>
    where
        F: Future<Output = Result<(Option<Vec<T>>, Option<String>), ReadError>>,
    {
        let (mut listing, mut token) = (Self::new(), None);
        for _ in 0..PAGES_MAX {
            let (items, next) = page(token).await?;
            token = next.filter(|token| !token.is_empty());
            if listing.add_page(items.unwrap_or_default(), max, token.is_none()) {
                return Ok(listing);
            }
        }
        listing.truncated = true;
        Ok(listing)
    }

    pub fn try_map<U>(self, convert: impl Fn(T) -> Result<U, ReadError>) -> Result<Listing<U>, ReadError> {
        Ok(Listing { items: self.items.into_iter().map(convert).collect::<Result<_, _>>()?, truncated: self.truncated })
    }

    /// Adds a page. Returns true when no more pages are needed.
    fn add_page(&mut self, page: impl IntoIterator<Item = T>, max: usize, last: bool) -> bool {
        self.items.extend(page);
        self.truncated = self.items.len() > max || (self.items.len() == max && !last);
        self.items.truncate(max);
        last || self.truncated
    }
}

/// The warning for a truncated list.
pub fn truncation_warning(subject: &str, count: usize) -> Diagnostic {
    let text = format!("the list is truncated after {count} entries");
    Diagnostic::warning(subject, text, "add the missing entries to the manifest manually")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_list_is_marked() {
        let mut listing = Listing::new();
        assert!(!listing.add_page([1, 2], 4, false));
        assert!(listing.add_page([3, 4, 5], 4, true));
        assert_eq!(listing, Listing { items: vec![1, 2, 3, 4], truncated: true });
        let mut complete = Listing::new();
        assert!(complete.add_page([1, 2], 2, true));
        assert!(!complete.truncated);
    }
}
