//! Lists the resources in a region, for a survey. Each list is bounded; `more` is set if it was truncated.

pub(crate) mod sns;

use mesh_core::diagnostics::Finding;

use super::error::ReadError;

/// Maximum number of pages of one list. More items would not fit into an answer anyway.
const PAGES_MAX: usize = 16;
/// Things described at the same time.
pub const AT_ONCE: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed<T> {
    pub items: Vec<T>,
    pub more: bool,
}

impl<T> Listed<T> {
    fn new() -> Self {
        Self { items: Vec::new(), more: false }
    }

    /// Reads up to `max` items of a paginated call. `page` takes a pagination token, and returns the items and the
    /// token of the next page.
    pub async fn read<F>(max: usize, page: impl Fn(Option<String>) -> F) -> Result<Self, ReadError>
    where
        F: Future<Output = Result<(Option<Vec<T>>, Option<String>), ReadError>>,
    {
        let (mut listed, mut token) = (Self::new(), None);
        for _ in 0..PAGES_MAX {
            let (items, next) = page(token).await?;
            token = next.filter(|token| !token.is_empty());
            if listed.take(items.unwrap_or_default(), max, token.is_none()) {
                return Ok(listed);
            }
        }
        listed.more = true;
        Ok(listed)
    }

    pub fn try_map<U>(self, convert: impl Fn(T) -> Result<U, ReadError>) -> Result<Listed<U>, ReadError> {
        Ok(Listed { items: self.items.into_iter().map(convert).collect::<Result<_, _>>()?, more: self.more })
    }

    /// Adds a page. Returns true when no more pages are needed.
    fn take(&mut self, page: impl IntoIterator<Item = T>, max: usize, last: bool) -> bool {
        self.items.extend(page);
        self.more = self.items.len() > max || (self.items.len() == max && !last);
        self.items.truncate(max);
        last || self.more
    }
}

/// The warning for a truncated list.
pub fn cut(subject: &str, shown: usize) -> Finding {
    let text = format!("there are more than the {shown} that were read");
    Finding::warning(subject, text, "write what is missing into the manifest by hand")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_is_cut_says_so() {
        let mut listed = Listed::new();
        assert!(!listed.take([1, 2], 4, false));
        assert!(listed.take([3, 4, 5], 4, true));
        assert_eq!(listed, Listed { items: vec![1, 2, 3, 4], more: true });
        let mut whole = Listed::new();
        assert!(whole.take([1, 2], 2, true));
        assert!(!whole.more);
    }
}
