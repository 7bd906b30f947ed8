//! Static and dynamic large objects.

use hedgerow_protocol::Versioning;

use super::{Site, User};
use crate::text::md5_hex;

async fn put_manifest(owner: &User, name: &str, json: &str, status: u16) -> String {
    let line = format!("PUT /box/{name}?multipart-manifest=put");
    owner.check(&line, &[], json, status).await.text().into()
}

/// `outer` is `inner` without its ends, and then `a`.
async fn nested() -> User {
    let (_site, owner) = Site::new().await;
    owner.put("/box/a", "abc").await;
    owner.put("/box/b", "defg").await;
    let inner = r#"[{"path": "box/a"}, {"data": "LS0="}, {"path": "/box/b", "range": "-3"}]"#;
    put_manifest(&owner, "inner", inner, 201).await;
    let outer = r#"[{"path": "box/inner", "range": "1-6"}, {"path": "box/a", "size_bytes": 3}]"#;
    put_manifest(&owner, "outer", outer, 201).await;
    owner
}

#[tokio::test]
async fn every_range_of_a_nested_manifest_is_right() {
    let (owner, whole) = (nested().await, "bc--efabc");
    for first in 0..whole.len() {
        for last in first..whole.len() {
            let range = format!("bytes={first}-{last}");
            let reply = owner
                .check("GET /box/outer", &[("range", &range)], "", 206)
                .await;
            assert_eq!(reply.text(), &whole[first..=last]);
        }
    }
    let [a, data, b] = ["abc", "--", "defg"].map(|text| md5_hex(text.as_bytes()));
    let etag = md5_hex(format!("{a}{data}{b}:1-3;").as_bytes());
    let head = owner.check("HEAD /box/inner", &[], "", 200).await;
    assert_eq!(head.header("etag"), format!("\"{etag}\""));
    assert_eq!(head.header("content-length"), "8");
    let part = owner
        .check("GET /box/outer?part-number=2", &[], "", 206)
        .await;
    assert_eq!((part.text(), part.header("x-parts-count")), ("abc", "2"));
    for (query, name) in [
        ("", "box/plain"),
        ("?multipart-manifest=get", "box/manifest"),
    ] {
        let line = format!("COPY /box/outer{query}");
        owner.check(&line, &[("destination", name)], "", 201).await;
        let copy = owner.check(&format!("GET /{name}"), &[], "", 200).await;
        let is_plain = copy.header("x-static-large-object").is_empty();
        assert_eq!((copy.text(), is_plain), (whole, query.is_empty()));
    }
}

#[tokio::test]
async fn a_segment_that_has_changed_is_never_served() {
    let owner = nested().await;
    owner.put("/box/b", "DEFG").await;
    assert_eq!(owner.check("GET /box/outer", &[], "", 200).await.body, None);
    let copy = [("destination", "box/copy")];
    owner.check("COPY /box/outer", &copy, "", 409).await;
    owner.check("HEAD /box/copy", &[], "", 404).await;
    owner.check("DELETE /box/a", &[], "", 204).await;
    owner.check("GET /box/outer", &[], "", 409).await;
}

#[tokio::test]
async fn inline_data_is_not_gathered_before_the_response_begins() {
    let owner = nested().await;
    let inline = [r#"{"path": "box/inner", "range": "3-3"}"#; 3].join(",");
    put_manifest(
        &owner,
        "m",
        &format!(r#"[{inline}, {{"path": "box/b"}}]"#),
        201,
    )
    .await;
    assert_eq!(owner.get("/box/m").await, "---defg");
    // Had the gateway read ahead as far as this segment, the status would be 409.
    owner.check("DELETE /box/b", &[], "", 204).await;
    assert_eq!(owner.check("GET /box/m", &[], "", 200).await.body, None);
}

#[tokio::test]
async fn a_manifest_that_does_not_fit_its_segments_is_refused() {
    let owner = nested().await;
    for (json, reason) in [
        (r#"[{"path": "box/c"}]"#, "box/c, 404 Not Found"),
        (r#"[{"path": "box/a", "etag": "0"}]"#, "Etag Mismatch"),
        (r#"[{"path": "box/a", "size_bytes": "4"}]"#, "Size Mismatch"),
        (
            r#"[{"path": "box/a", "range": "3-"}]"#,
            "Unsatisfiable Range",
        ),
        (r#"[{"path": "box/a", "teag": "0"}]"#, "unknown field"),
        (r#"[{"path": "box/m"}]"#, "its own segment"),
        (
            r#"[{"path": "box/a", "size_bytes": [3]}]"#,
            "a size in bytes",
        ),
        ("[]", "needs a segment"),
    ] {
        let refusal = put_manifest(&owner, "m", json, 400).await;
        assert!(refusal.contains(reason), "{refusal}");
    }
    let many = format!("[{}]", [r#"{"path": "box/a"}"#; 1001].join(","));
    put_manifest(&owner, "m", &many, 413).await;
    owner.check("HEAD /box/m", &[], "", 404).await;
    owner.put("/box/0", "deep").await;
    for depth in 1..=11 {
        let json = format!(r#"[{{"path": "box/{}"}}]"#, depth - 1);
        let status = if depth <= 10 { 201 } else { 400 };
        put_manifest(&owner, &depth.to_string(), &json, status).await;
    }
    assert_eq!(owner.get("/box/10").await, "deep");
}

#[tokio::test]
async fn a_manifest_is_deleted_with_its_segments_only_on_request() {
    let owner = nested().await;
    let line = "DELETE /box/a?multipart-manifest=delete";
    owner.check(line, &[], "", 400).await;
    put_manifest(&owner, "m", r#"[{"path": "box/a"}]"#, 201).await;
    owner.check("DELETE /box/m", &[], "", 204).await;
    let line = "DELETE /box/outer?multipart-manifest=delete";
    let report = owner.check(line, &[], "", 200).await;
    assert!(report.text().starts_with("Number Deleted: 4\n"));
    owner.check("GET /box", &[], "", 204).await;
}

#[tokio::test]
async fn a_dynamic_large_object_is_whatever_has_its_prefix() {
    let owner = nested().await;
    // Its prefix matches every object, itself too.
    let manifest = [("x-object-manifest", "box/")];
    owner.check("PUT /box/m", &manifest, "!", 201).await;
    assert_eq!(owner.get("/box/m").await, "abcdefgabc--efg!bc--efabc");
    assert_eq!(owner.get("/box/m?multipart-manifest=get").await, "!");
    let wrong = [("x-object-manifest", "box")];
    owner.check("PUT /box/n", &wrong, "", 400).await;
    owner.check("POST /box/outer", &manifest, "", 400).await;
}

#[tokio::test]
async fn the_segments_of_a_locked_manifest_are_not_deleted_with_it() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "abc").await;
    put_manifest(&owner, "large", r#"[{"path": "box/a"}]"#, 201).await;
    for bucket in site.cluster.state().buckets.values_mut() {
        let (head, _) = bucket.objects.get_mut("large").unwrap();
        head.attributes.legal_hold = Some(true);
    }
    let line = "DELETE /box/large?multipart-manifest=delete";
    owner.check(line, &[], "", 403).await;
    assert_eq!(owner.get("/box/large").await, "abc");
}

#[tokio::test]
async fn a_client_is_told_to_leave_the_segments_of_a_version_that_is_kept() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "abc").await;
    put_manifest(&owner, "static", r#"[{"path": "box/a"}]"#, 201).await;
    let manifest = [("x-object-manifest", "box/a")];
    owner.check("PUT /box/dynamic", &manifest, "", 201).await;
    for (versioning, is_kept) in [(Versioning::Off, false), (Versioning::Enabled, true)] {
        (site.cluster.state().buckets.get_mut("box").unwrap().config).versioning = versioning;
        for (name, mark) in [
            ("static", "x-static-large-object"),
            ("dynamic", "x-object-manifest"),
        ] {
            let line = format!("HEAD /box/{name}");
            let head = owner.check(&line, &[], "", 200).await;
            assert_eq!(head.headers.contains_key("content-location"), is_kept);
            assert!(head.headers.contains_key(mark));
            let line = format!("{line}?symlink=get");
            let link = owner.check(&line, &[], "", 200).await;
            assert_eq!(link.headers.contains_key(mark), !is_kept);
        }
    }
}
