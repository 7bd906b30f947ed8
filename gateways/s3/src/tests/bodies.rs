//! Bodies and forms: nothing is published that is not verified, and nothing is held in memory.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hedgerow_http::BodyError;
use serde_json::json;

use super::client::{Draft, Fixture, in_pieces, time_and_scope};
use crate::signature::{ALGORITHM, SigningKey};

/// Of `123456789`: the check values of the algorithms.
const CHECKSUMS: [(&str, &str); 5] = [
    ("x-amz-checksum-crc32", "y/Q5Jg=="),
    ("x-amz-checksum-crc32c", "4waSgw=="),
    ("x-amz-checksum-crc64nvme", "rosUhgp5mIg="),
    ("x-amz-checksum-sha1", "98O8HYCOBHMq32eZZczDTKeuNEE="),
    (
        "x-amz-checksum-sha256",
        "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
    ),
];

fn chunked<'a>(s3: &'a Fixture, trailer: &str, body: &str) -> Draft<'a> {
    (s3.by("OWNER", "PUT /box/k").body(body))
        .header("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER")
        .header("x-amz-decoded-content-length", "9")
        .header("x-amz-trailer", trailer)
}

#[tokio::test]
async fn each_checksum_is_verified_stored_and_returned() {
    for (name, value) in CHECKSUMS {
        let s3 = Fixture::new();
        let in_header = |data| s3.by("OWNER", "PUT /box/k").header(name, value).body(data);
        let in_trailer = |data| {
            chunked(
                &s3,
                name,
                &format!("9\r\n{data}\r\n0\r\n{name}:{value}\r\n\r\n"),
            )
        };
        in_header("123456780").gets("400 BadDigest").await;
        in_trailer("123456780").gets("400 BadDigest").await;
        assert_eq!(s3.keys(), [""; 0]);
        for put in [in_header("123456789"), in_trailer("123456789")] {
            put.gets("200").await;
            let get = s3
                .by("OWNER", "GET /box/k")
                .header("x-amz-checksum-mode", "ENABLED");
            let reply = get.gets("200").await;
            assert_eq!(reply.body, "123456789");
            assert_eq!(reply.headers[name], value);
        }
    }
}

#[tokio::test]
async fn a_body_that_is_not_as_claimed_stores_nothing() {
    let s3 = Fixture::new();
    let put = || s3.by("OWNER", "PUT /box/k").body("data");
    let crc32 = CHECKSUMS[0].0;
    for (request, outcome) in [
        (
            put().pieces(in_pieces(b"date", 9)),
            "400 XAmzContentSHA256Mismatch",
        ),
        (put().pieces(in_pieces(b"dat", 9)), "400 IncompleteBody"),
        (put().pieces(in_pieces(b"data!", 9)), "400 IncompleteBody"),
        (
            put().pieces(vec![Err(BodyError::Stalled)]),
            "400 RequestTimeout",
        ),
        (
            put().header("content-md5", "rL0Y20xC+Fzt72VPzMSk2A=="),
            "400 BadDigest",
        ),
        (put().header("content-md5", "short"), "400 InvalidDigest"),
        (
            put().header("content-length", "6000000000"),
            "400 EntityTooLarge",
        ),
        (put().header("x-amz-trailer", crc32), "400 InvalidRequest"),
        (
            chunked(&s3, crc32, "9\r\n123456789\r\n"),
            "400 IncompleteBody",
        ),
        (
            chunked(&s3, crc32, "9\r\n123456789\r\n0\r\n\r\n"),
            "400 InvalidRequest",
        ),
        (
            chunked(&s3, crc32, "1\r\n1\r\n0\r\n\r\n"),
            "400 IncompleteBody",
        ),
    ] {
        request.gets(outcome).await;
    }
    let unsigned_chunks = chunked(&s3, crc32, "9\r\n123456789\r\n0\r\n\r\n")
        .header("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
    unsigned_chunks.gets("403 SignatureDoesNotMatch").await;
    assert_eq!(s3.keys(), [""; 0]);
}

#[tokio::test]
async fn xml_is_bounded_and_verified() {
    let s3 = Fixture::new();
    let tags = "<Tagging><TagSet></TagSet></Tagging>";
    let put = || s3.by("OWNER", "PUT /box?tagging");
    let changed = in_pieces(tags.replace("Set", "Sex").as_bytes(), 99);
    put()
        .body(tags)
        .pieces(changed)
        .gets("400 XAmzContentSHA256Mismatch")
        .await;
    put()
        .body(&" ".repeat(65_537))
        .gets("400 MaxMessageLengthExceeded")
        .await;
    put().body("<Tagging>").gets("400 MalformedXML").await;
    put().body(tags).gets("204").await;
}

fn form_body(fields: &[(&str, &str)], file: &str) -> String {
    let head = "--b\r\nContent-Disposition: form-data; name=";
    let fields: String = (fields.iter())
        .map(|(name, value)| format!("{head}\"{name}\"\r\n\r\n{value}\r\n"))
        .collect();
    format!("{fields}{head}\"file\"; filename=\"C:\\a;b.txt\"\r\n\r\n{file}\r\n--b--\r\n")
}

pub(super) fn form<'a>(s3: &'a Fixture, fields: &[(&str, &str)], file: &str) -> Draft<'a> {
    let post = s3
        .by("", "POST /box")
        .header("content-type", "multipart/form-data; boundary=b");
    post.body(&form_body(fields, file))
}

#[tokio::test]
async fn a_form_is_held_to_its_signed_policy() {
    let s3 = Fixture::new();
    let scope = time_and_scope(0).1;
    let credential = format!("OWNER/{scope}");
    let post = |secret, expiration, more: &[(&str, &str)], file| {
        let conditions = json!([
            {"bucket": "box"}, {"x-amz-algorithm": ALGORITHM}, {"x-amz-credential": credential},
            ["starts-with", "$key", "in/"], ["content-length-range", 2, 9],
        ]);
        let policy = json!({"expiration": expiration, "conditions": conditions});
        let policy = BASE64_STANDARD.encode(policy.to_string());
        let signature = SigningKey::new(secret, &scope).sign(&policy);
        let signed = [
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("Policy", &policy),
            ("X-Amz-Signature", &signature),
        ];
        form(&s3, &[&signed, more].concat(), file)
    };
    let (past, future) = ("1970-01-01T00:00:00Z", "2100-01-01T00:00:00Z");
    let key = ("key", "in/${filename}");
    for (request, outcome) in [
        (
            post("wrong", future, &[key], "data"),
            "403 SignatureDoesNotMatch",
        ),
        (post("owner", past, &[key], "data"), "403 AccessDenied"),
        (
            post("owner", future, &[("key", "out/k")], "data"),
            "403 AccessDenied",
        ),
        (
            post("owner", future, &[key, ("acl", "public-read")], "data"),
            "403 AccessDenied",
        ),
        (
            post("owner", future, &[key, key], "data"),
            "400 InvalidArgument",
        ),
        (post("owner", future, &[key], "d"), "400 EntityTooSmall"),
        (
            post("owner", future, &[key], "0123456789"),
            "400 EntityTooLarge",
        ),
        (
            post("owner", future, &[key], "da\r\n--bta"),
            "400 MalformedPOSTRequest",
        ),
        (form(&s3, &[key], "data"), "403 AccessDenied"),
        (
            form(&s3, &[("key", &"k".repeat(70_000))], ""),
            "400 MaxPostPreDataLengthExceededError",
        ),
    ] {
        request.gets(outcome).await;
    }
    assert_eq!(s3.keys(), [""; 0]);
    let with_header =
        post("owner", future, &[key], "a\r\n--\r\n").header("x-amz-acl", "public-read");
    with_header.gets("204").await;
    assert_eq!(
        s3.by("OWNER", "GET /box/in/a%3Bb.txt")
            .gets("200")
            .await
            .body,
        "a\r\n--\r\n"
    );
    s3.by("", "GET /box/in/a%3Bb.txt")
        .gets("403 AccessDenied")
        .await;
}

#[tokio::test]
async fn a_header_beside_a_form_is_not_dropped() {
    let s3 = Fixture::new();
    let post = form(&s3, &[("key", "k")], "data").header("x-amz-server-side-encryption", "AES256");
    post.gets("400 InvalidArgument").await;
}

#[tokio::test]
async fn a_huge_chunk_or_file_reaches_the_store_before_it_ends() {
    let s3 = Fixture::new();
    let open = s3
        .by("OWNER", "PUT /box?acl")
        .header("x-amz-acl", "public-read-write");
    open.gets("200").await;
    let data = "x".repeat(3 << 19);
    let chunk = chunked(&s3, CHECKSUMS[0].0, "")
        .header("x-amz-decoded-content-length", "4000000000")
        .pieces(in_pieces(format!("ee6b2800\r\n{data}").as_bytes(), 1 << 16));
    chunk.gets("400 IncompleteBody").await;
    // Each piece is written by a task.
    tokio::task::yield_now().await;
    assert_eq!(s3.store.state().staged, 1 << 20);
    let file = form_body(&[("key", "k")], &data);
    let unfinished = in_pieces(&file.as_bytes()[..data.len()], 1 << 16);
    form(&s3, &[], "")
        .pieces(unfinished)
        .gets("400 MalformedPOSTRequest")
        .await;
    tokio::task::yield_now().await;
    assert_eq!(s3.store.state().staged, 2 << 20);
    assert_eq!(s3.keys(), [""; 0]);
}

#[tokio::test]
async fn a_completion_verifies_the_checksum_of_all_parts() {
    let (name, whole) = CHECKSUMS[0];
    for (kind, value) in [("FULL_OBJECT", whole), ("COMPOSITE", "rBMwBw==-2")] {
        let s3 = Fixture::new();
        let create = (s3.by("OWNER", "POST /box/k?uploads"))
            .header("x-amz-checksum-algorithm", "CRC32")
            .header("x-amz-checksum-type", kind);
        let created = create.gets("200").await;
        let target = format!("/box/k?uploadId={}", created.element("UploadId").unwrap());
        let mut parts = String::new();
        for (number, data) in [(1, "1234"), (3, "56789")] {
            let put = s3
                .by("OWNER", &format!("PUT {target}&partNumber={number}"))
                .body(data);
            let etag = put.gets("200").await.headers["etag"]
                .to_str()
                .unwrap()
                .to_owned();
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let complete = |parts: &str, value| {
            let list = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
            s3.by("OWNER", &format!("POST {target}"))
                .header(name, value)
                .body(&list)
        };
        let wrong_part = parts.replace("</ETag>", "</ETag><ChecksumCRC32>AAAAAA==</ChecksumCRC32>");
        complete(&wrong_part, value).gets("400 InvalidPart").await;
        for unsupported in ["MD5", "SHA512", "XXHASH3", "XXHASH64", "XXHASH128"] {
            let parts = wrong_part.replace("CRC32", unsupported);
            complete(&parts, value).gets("501 NotImplemented").await;
        }
        complete(&parts.repeat(2), value)
            .gets("400 InvalidPartOrder")
            .await;
        complete(&parts, "AAAAAA==").gets("400 BadDigest").await;
        assert_eq!(s3.keys(), [""; 0]);
        let reply = complete(&parts, value).gets("200").await;
        assert_eq!(reply.element("ChecksumCRC32"), Some(value));
        assert_eq!(
            reply.element("ETag"),
            Some("\"d8399932ce6023ac3365f50fbbcde132-2\"")
        );
    }
}
