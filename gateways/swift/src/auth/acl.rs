//! A container's ACLs: lists of users and, for reading, of referrers.

use hyper::Uri;

use crate::error::{Error, Result};

/// Every holder of a valid token.
pub(crate) const ANY_USER: &str = "*:*";
const LISTINGS: &str = ".rlistings";

pub(crate) fn items(list: &str) -> impl Iterator<Item = &str> {
    let items = list.split(',').map(str::trim);
    items.filter(|item| !item.is_empty())
}

/// Checks a list, and writes each referrer as `.r:[-]HOST`, `.r:[-].DOMAIN` or `.r:[-]*`.
pub(crate) fn normalize(list: &str, is_for_reading: bool) -> Result<String> {
    let normalize_item = |item: &str| {
        let invalid = |reason: &str| Error::bad_request(format!("ACL item {item}: {reason}"));
        let Some((kind, value)) = item.split_once(':') else {
            return Ok(item.to_owned());
        };
        let (kind, value) = (kind.trim(), value.trim());
        if !kind.starts_with('.') {
            return Ok(item.to_owned());
        }
        if !matches!(kind, ".r" | ".ref" | ".referer" | ".referrer") {
            return Err(invalid("only referrers (.r:) begin with a dot"));
        }
        if !is_for_reading {
            return Err(invalid("a referrer cannot be allowed to write"));
        }
        let (sign, host) = (value.strip_prefix('-')).map_or(("", value), |host| ("-", host.trim()));
        let domain = host.strip_prefix('*').filter(|domain| !domain.is_empty());
        match domain.unwrap_or(host) {
            "" | "." => Err(invalid("the referrer has no host")),
            host => Ok(format!(".r:{sign}{}", host.to_ascii_lowercase())),
        }
    };
    let items: Result<Vec<String>> = items(list).map(normalize_item).collect();
    Ok(items?.join(","))
}

/// The last referrer of the list that matches decides.
pub(crate) fn allows_referer(list: &str, referer: Option<&str>) -> bool {
    let uri = referer.and_then(|referer| referer.parse::<Uri>().ok());
    let host = uri.as_ref().and_then(Uri::host).unwrap_or_default();
    let host = host.to_ascii_lowercase();
    let verdicts = items(list).filter_map(|item| {
        let rule = item.strip_prefix(".r:")?;
        let pattern = rule.strip_prefix('-').unwrap_or(rule);
        let is_in_domain = pattern.starts_with('.') && host.ends_with(pattern);
        (pattern == "*" || pattern == host || is_in_domain).then_some(pattern == rule)
    });
    verdicts.last().unwrap_or(false)
}

pub(crate) fn allows_listings(list: &str) -> bool {
    items(list).any(|item| item == LISTINGS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_matching_referrer_decides() {
        let list = normalize(
            " .referrer : *.Example.com,, .r: - bad.example.com, a:b",
            true,
        )
        .unwrap();
        assert_eq!(list, ".r:.example.com,.r:-bad.example.com,a:b");
        assert!(allows_referer(&list, Some("https://www.example.com:8/a")));
        for referer in ["http://bad.example.com", "http://notexample.com", "<", ""] {
            assert!(!allows_referer(&list, Some(referer)), "{referer}");
        }
        assert!(!allows_referer(&list, None));
        assert!(allows_referer(".r:*", None));
    }

    #[test]
    fn a_list_that_would_not_mean_what_it_says_is_refused() {
        assert!(normalize(".r:*", false).is_err());
        for list in [".r:", ".r:-", ".r:*.", ".x:y"] {
            assert!(normalize(list, true).is_err(), "{list}");
        }
    }
}
