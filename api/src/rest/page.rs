//! Paging of lists.
//!
//! Invariant: a cursor holds the sort key of the last item of its page, not a position. So an item
//! that exists throughout a walk is listed exactly once, whatever else is created or deleted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::problem::Problem;

/// A screenful.
const LIMIT_DEFAULT: u32 = 50;
/// The node's own limit for pages of disks and of the audit log.
const LIMIT_MAX: u32 = 500;

/// Which page of a list is wanted.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Paging {
    /// The most items to return.
    #[param(minimum = 1, maximum = 500, default = 50)]
    pub(super) limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    #[param(pattern = "^[A-Za-z0-9_-]*$")]
    pub(super) cursor: Option<String>,
}

/// One page. [`list_of`] gives it a JSON form.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Page<T> {
    pub(super) items: Vec<T>,
    /// The key of the last item, if more follow.
    pub(super) next: Option<String>,
    pub(super) total: Option<u64>,
}

/// Declares the JSON form of a page. A generic one would repeat the item's schema in OpenAPI.
macro_rules! list_of {
    ($name:ident, $item:ident) => {
        /// One page of a list.
        #[derive(serde::Serialize, utoipa::ToSchema)]
        struct $name {
            /// The items.
            items: Vec<$item>,
            /// The `cursor` of the next page; `null` on the last.
            #[schema(required)]
            next_cursor: Option<String>,
            /// The number of items on all pages; `null` if it is not known.
            #[schema(required)]
            total: Option<u64>,
        }

        impl $name {
            fn of(page: super::page::Page<$item>) -> axum::Json<Self> {
                axum::Json(Self {
                    items: page.items,
                    next_cursor: page.next.as_deref().map(super::page::cursor),
                    total: page.total,
                })
            }
        }
    };
}
pub(super) use list_of;

/// The cursor of the page that follows the item with this key.
pub(super) fn cursor(key: &str) -> String {
    URL_SAFE_NO_PAD.encode(key)
}

pub(super) fn bad_cursor() -> Problem {
    Problem::invalid("cursor: use the `next_cursor` of the previous page")
}

impl Paging {
    pub(super) fn limit(&self) -> Result<u32, Problem> {
        let limit = Some(self.limit.unwrap_or(LIMIT_DEFAULT));
        let limit = limit.filter(|limit| (1..=LIMIT_MAX).contains(limit));
        limit.ok_or_else(|| Problem::invalid(format!("limit: use 1 to {LIMIT_MAX}")))
    }

    /// The key after which the page starts.
    pub(super) fn after(&self) -> Result<Option<String>, Problem> {
        let key = |cursor| String::from_utf8(URL_SAFE_NO_PAD.decode(cursor).ok()?).ok();
        let cursor = self.cursor.as_deref().filter(|cursor| !cursor.is_empty());
        cursor
            .map(|cursor| key(cursor).ok_or_else(bad_cursor))
            .transpose()
    }

    /// This page of a whole list, in the order of `key`, which must be unique.
    pub(super) fn cut<T>(
        &self,
        mut items: Vec<T>,
        key: impl Fn(&T) -> String,
    ) -> Result<Page<T>, Problem> {
        let (limit, total) = (self.limit()? as usize, Some(items.len() as u64));
        if let Some(after) = self.after()? {
            items.retain(|item| key(item) > after);
        }
        items.sort_by_cached_key(&key);
        let next = (items.len() > limit).then(|| key(&items[limit - 1]));
        items.truncate(limit);
        Ok(Page { items, next, total })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(names: &str, after: Option<&str>) -> (String, Option<String>) {
        let paging = Paging {
            limit: Some(2),
            cursor: after.map(cursor),
        };
        let page = paging
            .cut(names.chars().collect(), char::to_string)
            .unwrap();
        (page.items.into_iter().collect(), page.next)
    }

    #[test]
    fn a_walk_misses_nothing_while_the_list_changes() {
        assert_eq!(page("ebdcf", None), ("bc".into(), Some("c".into())));
        // The item of the cursor is deleted, and one is created before it.
        assert_eq!(page("aebdf", Some("c")), ("de".into(), Some("e".into())));
        assert_eq!(page("aebdfg", Some("e")), ("fg".into(), None));
        assert_eq!(page("", None), (String::new(), None));
    }

    #[test]
    fn a_limit_out_of_range_or_a_foreign_cursor_is_refused() {
        for limit in [0, LIMIT_MAX + 1] {
            assert!(
                Paging {
                    limit: Some(limit),
                    cursor: None
                }
                .limit()
                .is_err()
            );
        }
        for cursor in ["a", "a b", "_w"] {
            assert_eq!(
                Paging {
                    limit: None,
                    cursor: Some(cursor.into())
                }
                .after(),
                Err(bad_cursor())
            );
        }
    }
}
