//! The manual of this build as HTML, so that an alert's runbook opens without the internet.
//!
//! Invariant: it needs neither a login nor a quorum, and shows nothing of the cluster.

use axum::http::{Uri, header};
use axum::response::{Html, IntoResponse as _, Response};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};
use rust_embed::Embed;

use super::assets;

#[derive(Embed)]
#[folder = "../docs"]
struct Manual;

const FRAME: &str = include_str!("manual.html");

pub(super) async fn serve(uri: Uri) -> Response {
    let path = match uri.path().trim_start_matches("/manual/") {
        "" => "README.md",
        path => path,
    };
    match Manual::get(path) {
        None => assets::not_found().into_response(),
        Some(file) if path.rsplit('.').next() == Some("md") => {
            Html(page(path, &String::from_utf8_lossy(&file.data))).into_response()
        }
        Some(file) => (
            [(header::CONTENT_TYPE, assets::content_type(path))],
            file.data,
        )
            .into_response(),
    }
}

/// The anchor of the heading whose contents `events` begin with, as GitHub forms it.
fn anchor(events: &[Event<'_>]) -> String {
    let mut text = String::new();
    for event in events {
        match event {
            Event::Text(part) | Event::Code(part) => text.push_str(&part.to_lowercase()),
            Event::End(TagEnd::Heading(_)) => break,
            _ => {}
        }
    }
    text.retain(|c| c.is_alphanumeric() || " -_".contains(c));
    text.replace(' ', "-")
}

/// Whether a link on the page at `path` leads anywhere. Source files and folders are not served.
fn is_served(path: &str, link: &str) -> bool {
    let file = link.split('#').next().unwrap_or_default();
    let mut parts = Vec::from_iter(path.split('/'));
    parts.pop();
    for part in file.split('/') {
        match part {
            ".." if parts.pop().is_some() => {}
            ".." => return false,
            _ => parts.push(part),
        }
    }
    file.is_empty() || link.contains("://") || Manual::get(&parts.join("/")).is_some()
}

fn page(path: &str, markdown: &str) -> String {
    let events = Vec::from_iter(Parser::new_ext(markdown, Options::ENABLE_TABLES));
    let mut is_linked = true;
    let shown = events.iter().enumerate().filter_map(|(index, event)| {
        let mut event = event.clone();
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&events[index..]).into()),
            Event::Start(Tag::Link { dest_url, .. }) => is_linked = is_served(path, dest_url),
            _ => {}
        }
        let is_link = matches!(
            event,
            Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link)
        );
        (is_linked || !is_link).then_some(event)
    });
    let mut body = String::new();
    html::push_html(&mut body, shown);
    FRAME.replace("<!-- page -->", &body)
}

#[cfg(test)]
mod tests {
    use hedgerow_admin::AlertKind;

    use super::*;

    #[test]
    fn every_alert_links_to_a_section_of_the_manual() {
        for kind in AlertKind::ALL {
            let (path, section) = kind.runbook().split_once('#').expect("a section");
            let file = Manual::get(path).expect("a page");
            let html = page(path, &String::from_utf8_lossy(&file.data));
            assert!(html.contains(&format!(" id=\"{section}\">")), "{kind:?}");
        }
    }

    #[test]
    fn a_link_that_leaves_the_manual_becomes_text() {
        let html = page(
            "operations/a.md",
            "[a](../limits.md#x) [b](../../README.md) [c](../format)",
        );
        assert!(
            html.contains("<p><a href=\"../limits.md#x\">a</a> b c</p>"),
            "{html}"
        );
    }
}
