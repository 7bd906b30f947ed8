//! Replaces the links that would lead nowhere in the installed manual.

use super::{COPIED, MANUAL};

/// The `text` of `page`, where each link to a file outside the manual has become that file's path.
pub(super) fn within_manual(page: &str, text: &str) -> String {
    let (mut done, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("](")
        && let Some((target, after)) = after.split_once(')')
    {
        done += &match (before.rsplit_once('['), outside_manual(page, target)) {
            (Some((before, label)), Some(path)) => {
                format!("{before}{label} (`{path}` in the source)")
            }
            _ => format!("{before}]({target})"),
        };
        rest = after;
    }
    done + rest
}

/// The path in the repository to which `target` leads, if the manual lacks it.
fn outside_manual(page: &str, target: &str) -> Option<String> {
    let file = target.split('#').next()?;
    if file.is_empty() || file.contains([':', ' ']) {
        return None;
    }
    let mut parts = Vec::from_iter(page.split('/'));
    parts.pop();
    for part in file.split('/') {
        match part {
            ".." => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    let path = parts.join("/");
    let has = |(from, to): &(&str, &str)| to.starts_with(MANUAL) && path.starts_with(from);
    (!COPIED.iter().any(has)).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_into_the_source_become_paths() {
        let installed = |text| within_manual("docs/operations/install.md", text);
        let kept = "[a](../cli.md#x), [b](../../README.md), [c](#y), [d](https://example.org) ](";
        assert_eq!(installed(kept), kept);
        assert_eq!(
            installed("[a](b.md) and [the unit](../../packaging/hedgerow.service)."),
            "[a](b.md) and the unit (`packaging/hedgerow.service` in the source)."
        );
    }
}
