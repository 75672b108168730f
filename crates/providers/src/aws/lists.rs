//! Lists the resources in a region, for a survey. Each list is bounded; `more` is set if it was truncated.

pub(crate) mod dynamodb;
pub(crate) mod ecs;
pub(crate) mod eks;
pub(crate) mod rds;
pub(crate) mod sns;

use mesh_core::survey::Finding;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::ReadError;
use super::plain::Plain;

/// Maximum number of pages of one list. More items would not fit into an answer anyway.
const PAGES_MAX: usize = 16;
/// Things described at the same time.
const AT_ONCE: usize = 8;

/// The names that services use for the pagination token, in the answer and in the next call.
const TOKENS: [(&str, &str); 4] =
    [("nextToken", "nextToken"), ("NextToken", "NextToken"), ("Marker", "Marker"), ("NextMarker", "Marker")];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed<T> {
    pub items: Vec<T>,
    pub more: bool,
}

impl<T> Listed<T> {
    fn new() -> Self {
        Self { items: Vec::new(), more: false }
    }

    /// Reads all pages of a paginated call whose answer has the items in `member`.
    pub(crate) async fn read(
        service: &Plain,
        operation: &str,
        mut input: Value,
        member: &str,
        max: usize,
    ) -> Result<Self, ReadError>
    where
        T: DeserializeOwned,
    {
        let mut listed = Self::new();
        for _ in 0..PAGES_MAX {
            let mut output = service.read(operation, input.clone()).await?;
            let page = output.get_mut(member).map(Value::take).unwrap_or_else(|| Value::Array(Vec::new()));
            let page: Vec<T> = serde_json::from_value(page)
                .map_err(|error| ReadError::Unreadable(format!("{operation}: the answer has {error}")))?;
            let token = TOKENS.iter().find_map(|(answer, call)| Some((*call, next(output.get(*answer)?.as_str())?)));
            if listed.take(page, max, token.is_none()) {
                return Ok(listed);
            }
            if let (Some((name, token)), Some(input)) = (token, input.as_object_mut()) {
                input.insert(name.to_owned(), Value::from(token));
            }
        }
        listed.more = true;
        Ok(listed)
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
pub(crate) fn cut(subject: &str, shown: usize) -> Finding {
    let text = format!("there are more than the {shown} that were read");
    Finding::warning(subject, text, "write what is missing into the manifest by hand")
}

fn next(token: Option<&str>) -> Option<String> {
    token.filter(|token| !token.is_empty()).map(str::to_owned)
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
