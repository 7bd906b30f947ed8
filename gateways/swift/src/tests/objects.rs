//! Plain objects: what is stored, ranges, conditions, copies and bulk deletes.

use bytes::Bytes;
use hedgerow_http::BodyError;
use hedgerow_protocol::ObjectError;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;

use super::{Site, body_of};
use crate::text::md5_hex;

#[tokio::test]
async fn a_wrong_checksum_or_length_stores_nothing() {
    let (_site, owner) = Site::new().await;
    owner.put("/box/a", "old").await;
    let etag = md5_hex(b"other");
    owner
        .check("PUT /box/a", &[("etag", &etag)], "new", 422)
        .await;
    let md5 = [("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==")];
    owner.check("PUT /box/a", &md5, "new", 422).await;
    for (length, status) in [("2", 400), ("4", 400), ("5368709121", 413), ("", 411)] {
        let headers = [("content-length", length)];
        let reply = owner.send("PUT /box/a", &headers, body_of("new")).await;
        assert_eq!(reply.unwrap().status, status, "{length}");
    }
    for (error, status) in [
        (BodyError::Stalled, 408),
        (BodyError::Broken("reset".into()), 400),
    ] {
        let frames = [Ok(Frame::data(Bytes::from("new"))), Err(error)];
        let body = StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync();
        let chunked = [("transfer-encoding", "chunked")];
        let reply = owner.send("PUT /box/a", &chunked, body).await;
        assert_eq!(reply.unwrap().status, status);
    }
    assert_eq!(owner.get("/box/a").await, "old");
}

#[tokio::test]
async fn an_unknown_outcome_gets_no_response() {
    let (site, owner) = Site::new().await;
    owner.put("/box/a", "1").await;
    site.cluster.state().failure = Some(ObjectError::Unknown("a time-out".into()));
    for line in [
        "PUT /box/a",
        "POST /box/a",
        "DELETE /box/a",
        "DELETE /box",
        "POST /?bulk-delete",
    ] {
        let reply = owner.send(line, &[("content-length", "5")], body_of("box/a"));
        assert!(reply.await.is_none(), "{line}");
    }
    site.cluster.state().failure = Some(ObjectError::Interrupted);
    owner.check("PUT /box/a", &[], "2", 503).await;
}

#[tokio::test]
async fn ranges_and_conditions_select_the_response() {
    let (_site, owner) = Site::new().await;
    owner.put("/box/a.txt", "0123456789").await;
    let etag = format!("\"x\", \"{}\"", md5_hex(b"0123456789"));
    for (headers, status, body) in [
        (&[("range", "bytes=2-3")][..], 206, "23"),
        (&[("range", "bytes=20-,-2")], 206, "89"),
        (&[("range", "bytes=8-99999999999999999999")], 206, "89"),
        (&[("range", "bytes=3-2")], 200, "0123456789"),
        (&[("range", "bytes=0-,0-,0-")], 200, "0123456789"),
        (
            &[("range", "bytes=2-3"), ("if-range", "\"x\"")],
            200,
            "0123456789",
        ),
        (
            &[("range", "bytes=10-")],
            416,
            "The requested range is not satisfiable",
        ),
        (&[("if-match", &etag)], 200, "0123456789"),
        (&[("if-match", "x")], 412, ""),
        (&[("if-none-match", &etag)], 304, ""),
        (
            &[("if-modified-since", "Thu, 01 Jan 1970 00:00:00 GMT")],
            304,
            "",
        ),
    ] {
        let reply = owner.check("GET /box/a.txt", headers, "", status).await;
        assert_eq!(reply.text(), body, "{headers:?}");
    }
    let several = [("range", "bytes=0-0,-1")];
    let reply = owner.check("GET /box/a.txt", &several, "", 206).await;
    let (_, boundary) = reply.header("content-type").split_once('=').unwrap();
    assert_eq!(
        reply.text().replace(boundary, "B"),
        "--B\r\nContent-Type: text/plain\r\nContent-Range: bytes 0-0/10\r\n\r\n0\r\n\
         --B\r\nContent-Type: text/plain\r\nContent-Range: bytes 9-9/10\r\n\r\n9\r\n--B--"
    );
}

#[tokio::test]
async fn a_copy_merges_metadata_and_a_post_replaces_it() {
    let (_site, owner) = Site::new().await;
    let names = [
        "content-type",
        "x-object-meta-a",
        "x-object-meta-b",
        "x-delete-at",
    ];
    let headers = [(names[0], "a/b"), (names[1], "ü"), ("x-delete-after", "5")];
    owner.check("PUT /box/a%20b", &headers, "data", 201).await;
    let copy = [("destination", "/box/%C3%BC"), (names[2], "2")];
    owner.check("COPY /box/a%20b", &copy, "", 201).await;
    let reply = owner.check("GET /box/%C3%BC", &[], "", 200).await;
    assert_eq!(names.map(|name| reply.header(name)), ["a/b", "ü", "2", "5"]);
    owner
        .check("POST /box/%C3%BC", &[(names[2], "3")], "", 202)
        .await;
    let reply = owner.check("GET /box/%C3%BC", &[], "", 200).await;
    assert_eq!(names.map(|name| reply.header(name)), ["a/b", "", "3", ""]);
    assert_eq!(reply.text(), "data");
    owner
        .check("POST /box/%C3%BC", &[("if-match", "x")], "", 412)
        .await;
    let since = [("if-unmodified-since", "Thu, 01 Jan 1970 00:00:00 GMT")];
    owner.check("DELETE /box/%C3%BC", &since, "", 400).await;
}

#[tokio::test]
async fn a_bulk_delete_reports_each_name() {
    let (site, owner) = Site::new().await;
    for path in ["/box/a%20b", "/full", "/full/a"] {
        owner.put(path, "").await;
    }
    let (line, names) = (
        "POST /?bulk-delete",
        "box\n/box/a%20b\r\nbox/c\nno/a\nfull\n",
    );
    let rival = site.login("RIVAL").await;
    let refused = rival.check(line, &[], names, 200).await;
    assert_eq!(refused.text().matches("403 Forbidden").count(), 5);
    assert_eq!(
        owner.check(line, &[], names, 200).await.text(),
        "Number Deleted: 2\nNumber Not Found: 2\nResponse Body: \n\
         Response Status: 400 Bad Request\nErrors:\nfull, 409 Conflict\n"
    );
    owner.check(line, &[], &"full/a\n".repeat(1001), 413).await;
    assert_eq!(owner.get("/full").await, "a\n");
}

#[tokio::test]
async fn a_change_refuses_a_header_that_it_would_ignore() {
    let (_site, owner) = Site::new().await;
    owner.put("/box/a", "0123456789").await;
    for (line, name, value) in [
        ("PUT /box/a", "content-range", "bytes 2-3/10"),
        ("PUT /box/a", "content-digest", "sha-256=:AAAA:"),
        ("DELETE /box/a?multipart-manifest=delete", "if-match", "x"),
        ("POST /?bulk-delete", "if-match", "x"),
        ("PUT /box", "if-none-match", "*"),
        ("DELETE /box", "if-match", "x"),
    ] {
        let reply = owner.check(line, &[(name, value)], "box/a", 400).await;
        assert!(reply.text().contains(name), "{line}");
    }
    assert_eq!(owner.get("/box/a").await, "0123456789");
}
