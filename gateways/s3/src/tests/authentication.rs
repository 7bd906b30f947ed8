//! Signatures, and requests that are ambiguous or mangled.

use super::client::Fixture;
use crate::signature::v2::sign;
use crate::{S3Options, text};

#[tokio::test]
async fn a_signature_covers_key_time_and_headers() {
    let s3 = Fixture::new();
    let put = |key| s3.by(key, "PUT /box/k");
    put("NOBODY").gets("403 InvalidAccessKeyId").await;
    put("OWNER")
        .signed(3600)
        .gets("403 RequestTimeTooSkewed")
        .await;
    put("OWNER").presigned(120).gets("403 AccessDenied").await;
    for signed in [put("OWNER").signed(0), put("OWNER").presigned(0)] {
        signed
            .header("host", "other")
            .gets("403 SignatureDoesNotMatch")
            .await;
    }
    assert_eq!(s3.keys(), [""; 0]);
    put("OWNER").gets("200").await;
    put("OWNER").presigned(30).gets("200").await;
}

#[tokio::test]
async fn version_4_takes_its_time_from_date_without_x_amz_date() {
    let s3 = Fixture::new();
    for (date, outcome) in [
        ("Thu, 01 Jan 1970 00:00:00 GMT", "200"),
        ("19700101T000000Z", "200"),
        ("Thu, 01 Jan 1970 00:16:00 GMT", "403 RequestTimeTooSkewed"),
        ("soon", "400 InvalidRequest"),
    ] {
        let put = s3.by("OWNER", "PUT /box/k").header("date", date);
        put.gets(outcome).await;
    }
}

#[tokio::test]
async fn an_unsigned_amz_header_is_refused() {
    let s3 = Fixture::new();
    s3.by("OWNER", "PUT /box/secret").gets("200").await;
    for (name, value) in [
        ("x-amz-acl", "public-read"),
        ("x-amz-copy-source", "box/secret"),
    ] {
        let put = || s3.by("OWNER", "PUT /box/k").unsigned(name, value);
        put().gets("403 AccessDenied").await;
        put().presigned(0).gets("403 AccessDenied").await;
    }
    assert_eq!(s3.keys(), ["secret"]);
}

#[tokio::test]
async fn version_2_covers_time_headers_and_every_subresource() {
    let s3 = Fixture::new();
    let link = |expires: i32, rest: &str| {
        let signed = format!("PUT\n\n\n{expires}\nx-amz-meta-a:1\nx-amz-meta-b:2\n/box/k");
        let signature = text::percent_encode(&sign("owner", &signed));
        s3.by(
            "",
            &format!(
                "PUT /box/k?AWSAccessKeyId=OWNER&Expires={expires}&Signature={signature}&{rest}"
            ),
        )
        .without("x-amz-content-sha256")
    };
    let headers = "x-amz-meta-a=1&x-amz-meta-b=2";
    link(-1, headers).gets("403 AccessDenied").await;
    for more in ["legal-hold", "tagging", "x-amz-acl=public-read"] {
        (link(60, &format!("{headers}&{more}")).gets("403 SignatureDoesNotMatch")).await;
    }
    (link(60, "x-amz-meta-a=1%0Ax-amz-meta-b:2").gets("400 InvalidArgument")).await;
    assert_eq!(s3.keys(), [""; 0]);
    link(60, headers).gets("200").await;

    for (time, outcome) in [
        ("00:14:00 GMT", "200"),
        ("00:14:00 UTC", "200"),
        ("00:16:00 GMT", "403 RequestTimeTooSkewed"),
    ] {
        let date = format!("Thu, 01 Jan 1970 {time}");
        let signature = sign("owner", &format!("GET\n\n\n{date}\n/box/k"));
        let hosted = s3
            .by("", "GET /k")
            .header("host", "box.example.org")
            .without("x-amz-content-sha256");
        let signed = hosted.header("authorization", &format!("AWS OWNER:{signature}"));
        signed.header("date", &date).gets(outcome).await;
    }
}

#[tokio::test]
async fn version_2_can_be_turned_off_in_header_query_and_form() {
    let s3 = Fixture::with(S3Options {
        signature_v2: false,
        ..S3Options::default()
    });
    let header = s3
        .by("", "GET /box")
        .header("authorization", "AWS OWNER:c2ln");
    let query = s3.by(
        "",
        "GET /box?AWSAccessKeyId=OWNER&Expires=9999999999&Signature=c2ln",
    );
    let fields = [
        ("key", "k"),
        ("AWSAccessKeyId", "OWNER"),
        ("signature", "c2ln"),
        ("policy", "e30="),
    ];
    for request in [header, query, super::bodies::form(&s3, &fields, "")] {
        let reply = request.gets("400 InvalidRequest").await;
        assert!(reply.body.contains("Signature Version 2"), "{}", reply.body);
    }
}

#[tokio::test]
async fn what_is_ambiguous_is_refused() {
    let s3 = Fixture::new();
    for name in ["host", "authorization", "x-amz-date"] {
        let repeated = s3.by("OWNER", "GET /box").signed(0).unsigned(name, "x");
        repeated.gets("400 InvalidRequest").await;
    }
    s3.by("OWNER", "GET /box?prefix=a&prefix=b")
        .gets("400 InvalidArgument")
        .await;
    s3.by("OWNER", "GET /box?acl&policy")
        .gets("400 InvalidArgument")
        .await;
}

#[tokio::test]
async fn a_host_below_a_domain_names_the_bucket() {
    let s3 = Fixture::new();
    let hosted = s3
        .by("OWNER", "PUT //a/b")
        .header("host", "My.Box.s3.example.org:7900");
    hosted.body("data").gets("200").await;
    assert_eq!(
        s3.by("OWNER", "GET /my.box//a/b").gets("200").await.body,
        "data"
    );
}

#[tokio::test]
async fn the_nodes_own_name_below_a_domain_names_no_bucket() {
    let s3 = Fixture::with(S3Options {
        own_names: vec!["Node-1".into(), "store.s3.example.org".into()],
        ..S3Options::default()
    });
    for (host, line, bucket) in [
        ("node-1.s3.example.org:7900", "PUT /box/k", "box"),
        ("NODE-1.example.org", "PUT /box/k", "box"),
        ("store.s3.example.org", "PUT /box/k", "box"),
        ("box.node-1.s3.example.org", "PUT /k", "box"),
        ("node-2.s3.example.org", "PUT /k", "node-2"),
        ("my-node-1.s3.example.org", "PUT /k", "my-node-1"),
        ("s3.example.org", "PUT /node-1/k", "node-1"),
    ] {
        s3.by("OWNER", line).header("host", host).gets("200").await;
        let stored = Vec::from_iter(std::mem::take(&mut s3.store.state().objects).into_keys());
        assert_eq!(stored, [(bucket.into(), "k".into())], "{host}");
    }
}

#[tokio::test]
async fn mangled_requests_are_answered() {
    const PIECES: [&str; 12] = [
        "",
        "%",
        "%00",
        "é",
        "/",
        ",",
        ";",
        "=",
        "-1",
        "99999999999999999999",
        "\"",
        "*",
    ];
    const HEADERS: [&str; 14] = [
        "authorization",
        "content-length",
        "content-md5",
        "content-type",
        "host",
        "if-match",
        "if-modified-since",
        "range",
        "x-amz-content-sha256",
        "x-amz-copy-source",
        "x-amz-date",
        "x-amz-grant-read",
        "x-amz-tagging",
        "x-amz-trailer",
    ];
    let s3 = Fixture::new();
    s3.by("OWNER", "PUT /box/k").body("data").gets("200").await;
    let mut random = hedgerow_env::Random::from_seed(46);
    for _ in 0..1000 {
        let mut pick = |from: &[&'static str]| from[random.index(from.len())];
        let line = pick(&["GET /box/k", "PUT /box/k", "POST /box", "PUT /box/k?acl"]);
        let start = pick(&[
            "",
            "bytes=",
            "STREAMING-",
            "AWS4-HMAC-SHA256 Credential=OWNER/",
        ]);
        let value = [start, pick(&PIECES), pick(&PIECES), pick(&PIECES)].concat();
        let reply = s3
            .by("OWNER", line)
            .header(pick(&HEADERS), &value)
            .send()
            .await;
        assert!(
            !reply.outcome.starts_with("500"),
            "{line} {value}: {}",
            reply.body
        );
    }
}
