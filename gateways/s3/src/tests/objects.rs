//! Keys, failures of the store, and what is not supported.

use std::time::Duration;

use hedgerow_protocol::ObjectError;

use super::client::Fixture;
use crate::text::percent_encode;
use crate::xml::Xml;

#[tokio::test]
async fn awkward_keys_come_back_as_they_went_in() {
    let long = "é".repeat(512);
    for key in [
        "a b+c%20",
        "../a/./b//",
        "/",
        "?versionId=null#",
        "😀\0\u{1}\r\n<&>",
        &long,
    ] {
        let (s3, encoded) = (Fixture::new(), percent_encode(key));
        s3.by("OWNER", &format!("PUT /box/{encoded}"))
            .body("data")
            .gets("200")
            .await;
        assert_eq!(s3.keys(), [key]);
        let listing = s3
            .by("OWNER", "GET /box?list-type=2&encoding-type=url")
            .gets("200")
            .await;
        assert_eq!(listing.element("Key"), Some(&*encoded));
        let copy = s3
            .by("OWNER", "PUT /box/copy")
            .header("x-amz-copy-source", &format!("box/{encoded}"));
        copy.gets("200").await;
        let mut list = Xml::new("Delete");
        list.element("Object", |xml| _ = xml.text("Key", key));
        s3.by("OWNER", "POST /box?delete")
            .body(&list.finish())
            .gets("200")
            .await;
        assert_eq!(s3.keys(), ["copy"]);
    }
    let too_long = format!("PUT /box/{}", "k".repeat(1025));
    Fixture::new()
        .by("OWNER", &too_long)
        .gets("400 KeyTooLongError")
        .await;
}

#[tokio::test]
async fn an_unknown_outcome_gets_no_response() {
    let s3 = Fixture::new();
    for (failure, outcome) in [
        (ObjectError::Unknown("timed out".into()), "closed"),
        (
            ObjectError::Unavailable("no quorum".into()),
            "503 ServiceUnavailable",
        ),
        (ObjectError::Interrupted, "503 ServiceUnavailable"),
        (ObjectError::Busy, "503 SlowDown"),
        (ObjectError::EventQueueFull(1), "503 SlowDown"),
    ] {
        s3.store.state().failure = Some(failure);
        s3.by("OWNER", "PUT /box/k").gets(outcome).await;
        let list = "<Delete><Object><Key>k</Key></Object></Delete>";
        let delete = s3.by("OWNER", "POST /box?delete").body(list);
        delete.gets(&outcome.replace("503", "200")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_copy_keeps_its_connection_busy() {
    let s3 = Fixture::new();
    s3.by("OWNER", "PUT /box/k").body("data").gets("200").await;
    s3.store.state().delay = Duration::from_secs(50);
    let copy = || {
        s3.by("OWNER", "PUT /box/copy")
            .header("x-amz-copy-source", "box/k")
    };
    assert!(
        copy()
            .gets("200")
            .await
            .body
            .contains("?>  <CopyObjectResult")
    );
    s3.store.state().failure = Some(ObjectError::Busy);
    copy().gets("200 SlowDown").await;
}

#[tokio::test]
async fn what_is_not_supported_is_not_ignored() {
    let s3 = Fixture::new();
    let unsupported = "501 NotImplemented";
    for line in [
        "DELETE /box?website",
        "DELETE /box?novelty",
        "PUT /box/k?partNumber=1",
    ] {
        s3.by("OWNER", line).gets(unsupported).await;
    }
    s3.by("OWNER", "DELETE /box?versioning")
        .gets("405 MethodNotAllowed")
        .await;
    for (name, value, outcome) in [
        ("x-amz-server-side-encryption", "aws:kms:dsse", unsupported),
        ("x-amz-server-side-encryption-context", "e30=", unsupported),
        ("x-amz-write-offset-bytes", "4", unsupported),
        ("x-amz-checksum-xxhash64", "AAAAAAAAAAA=", unsupported),
        (
            "if-unmodified-since",
            "Tue, 01 Jan 2030 00:00:00 GMT",
            unsupported,
        ),
        ("x-amz-storage-class", "GLACIER", "400 InvalidStorageClass"),
        ("x-amz-object-lock-legal-hold", "ON", "400 InvalidRequest"),
    ] {
        s3.by("OWNER", "PUT /box/k")
            .header(name, value)
            .gets(outcome)
            .await;
    }
    assert_eq!(s3.keys(), [""; 0]);
}

#[tokio::test]
async fn a_storage_class_that_is_readable_at_once_reads_back() {
    const HEADER: &str = "x-amz-storage-class";
    let s3 = Fixture::new();
    let check = async |class: &str| {
        for line in ["GET /box/k", "HEAD /box/k"] {
            let headers = s3.by("OWNER", line).gets("200").await.headers;
            let shown = headers.get(HEADER).map(|it| it.to_str().unwrap());
            assert_eq!(shown, Some(class).filter(|class| *class != "STANDARD"));
        }
        let attributes = s3.by("OWNER", "GET /box/k?attributes");
        let attributes = attributes.header("x-amz-object-attributes", "StorageClass");
        for request in [s3.by("OWNER", "GET /box"), attributes] {
            let reply = request.gets("200").await;
            assert_eq!(reply.element("StorageClass"), Some(class));
        }
    };
    let put = |class| s3.by("OWNER", "PUT /box/k").header(HEADER, class);
    for class in [
        "STANDARD_IA",
        "ONEZONE_IA",
        "STANDARD",
        "REDUCED_REDUNDANCY",
        "INTELLIGENT_TIERING",
        "GLACIER_IR",
    ] {
        put(class).gets("200").await;
        check(class).await;
    }
    for class in ["DEEP_ARCHIVE", "standard_ia"] {
        put(class).gets("400 InvalidStorageClass").await;
    }
    let copy = put("STANDARD_IA").header("x-amz-copy-source", "box/k");
    copy.gets("200").await;
    check("STANDARD_IA").await;
    // As in S3, a copy does not inherit the class.
    let copy = s3.by("OWNER", "PUT /box/a-copy");
    (copy.header("x-amz-copy-source", "box/k").gets("200")).await;
    let listing = s3.by("OWNER", "GET /box").gets("200").await;
    assert_eq!(listing.element("StorageClass"), Some("STANDARD"));

    let create = s3.by("OWNER", "POST /box/k?uploads");
    let created = create.header(HEADER, "ONEZONE_IA").gets("200").await;
    let line = format!(
        "GET /box/k?uploadId={}",
        created.element("UploadId").unwrap()
    );
    let parts = s3.by("OWNER", &line).gets("200").await;
    assert_eq!(parts.element("StorageClass"), Some("ONEZONE_IA"));
}

#[tokio::test]
async fn a_lifecycle_rule_is_taken_whole_or_not_at_all() {
    let s3 = Fixture::new();
    let put = |rule: &str| {
        let rule = format!("<Rule><ID>r</ID><Status>Enabled</Status>{rule}</Rule>");
        let document = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
        s3.by("OWNER", "PUT /box?lifecycle").body(&document)
    };
    let transition = "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>";
    put(transition).gets("501 NotImplemented").await;
    let rule = |filter| format!("<Filter>{filter}</Filter><Expiration><Days>2</Days></Expiration>");
    for filter in [
        "<Suffix>.log</Suffix>",
        "logs/",
        "<And>logs/</And>",
        "<Prefix/>logs/",
    ] {
        put(&rule(filter)).gets("400 MalformedXML").await;
    }
    put(&rule("").replace('2', "1e3"))
        .gets("400 MalformedXML")
        .await;
    let too_late = "<Expiration><Date>9999-12-31T23:00:00-01:00</Date></Expiration>";
    put(too_late).gets("400 InvalidArgument").await;
    put(&rule("<Prefix>a</Prefix><And><Prefix>b</Prefix></And>"))
        .gets("400 MalformedXML")
        .await;
    put(&rule("<Prefix>logs/</Prefix>")).gets("200").await;
    assert_eq!(
        s3.by("OWNER", "PUT /box/logs/1").gets("200").await.headers["x-amz-expiration"],
        "expiry-date=\"Sat, 03 Jan 1970 00:00:00 GMT\", rule-id=\"r\""
    );
    let kept = s3.by("OWNER", "PUT /box/kept").gets("200").await;
    assert!(!kept.headers.contains_key("x-amz-expiration"));
}

#[tokio::test]
async fn a_swift_manifest_is_served_as_the_segments_that_the_caller_may_read() {
    let s3 = Fixture::new();
    let part = s3
        .by("OWNER", "PUT /parts/1")
        .body("data")
        .gets("200")
        .await;
    let manifest = format!(
        r#"[{{"name":"/parts/1","hash":{},"bytes":4,"content_type":"","last_modified":""}},{{"data":"IQ=="}}]"#,
        part.headers["etag"].to_str().unwrap()
    );
    let put = s3
        .by("OWNER", "PUT /box/k")
        .header("x-amz-acl", "public-read");
    put.body(&manifest).gets("200").await;
    let note = ("swift.slo".into(), "5 abc 1".into());
    (s3.store
        .state()
        .objects
        .values_mut()
        .next()
        .unwrap()
        .0
        .attributes
        .notes)
        .extend([note]);
    let read = s3.by("OWNER", "GET /box/k").gets("200").await;
    assert_eq!(
        (&*read.body, read.headers["etag"].to_str().unwrap()),
        ("data!", "\"abc-N\"")
    );
    assert_eq!(
        s3.by("OWNER", "GET /box").gets("200").await.element("Size"),
        Some("5")
    );
    s3.by("", "GET /box/k").gets("403 AccessDenied").await;
    let copy = s3
        .by("OWNER", "PUT /box/copy")
        .header("x-amz-copy-source", "box/k");
    copy.gets("200").await;
    assert_eq!(
        s3.by("OWNER", "GET /box/copy").gets("200").await.body,
        "data!"
    );
}

#[tokio::test]
async fn headers_and_metadata_keep_any_text() {
    let s3 = Fixture::new();
    let put = s3.by("OWNER", "PUT /box/k?x-amz-meta-lines=a%0D%0Ab");
    let put = put
        .header("x-amz-meta-town", "Zürich")
        .header("content-disposition", "é");
    put.gets("200").await;
    let headers = s3.by("OWNER", "HEAD /box/k").gets("200").await.headers;
    assert_eq!(headers["x-amz-meta-town"], "Zürich");
    assert_eq!(headers["content-disposition"], "é");
    assert_eq!(headers["x-amz-meta-lines"], "=?UTF-8?B?YQ0KYg==?=");
    let injected = "GET /box/k?response-content-type=a%0D%0Aset-cookie:b";
    s3.by("OWNER", injected).gets("400 InvalidArgument").await;
}

#[tokio::test]
async fn server_side_encryption_is_reported_as_the_bucket_has_it() {
    const HEADER: &str = "x-amz-server-side-encryption";
    let s3 = Fixture::new();
    let configure = |bucket: &str, algorithm: &str| {
        s3.by("OWNER", &format!("PUT /{bucket}?encryption"))
            .body(&format!(
                "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
             <SSEAlgorithm>{algorithm}</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
             </ServerSideEncryptionConfiguration>"
            ))
    };
    let missing = "404 ServerSideEncryptionConfigurationNotFoundError";
    s3.by("OWNER", "GET /box?encryption").gets(missing).await;
    s3.by("OWNER", "DELETE /box?encryption").gets("204").await;
    for request in [
        configure("box", "AES256"),
        s3.by("OWNER", "PUT /box/k").header(HEADER, "AES256"),
    ] {
        let refused = request.gets("400 KMS.NotFoundException").await;
        assert!(refused.body.contains("no key service"), "{}", refused.body);
    }
    let plain = s3.by("OWNER", "PUT /box/k").body("x").gets("200").await;
    assert!(!plain.headers.contains_key(HEADER));

    for (bucket, own, other) in [
        ("aes", "AES256", "aws:kms"),
        ("chacha", "aws:kms", "AES256"),
    ] {
        let ask = |method: &str, rest: &str| s3.by("OWNER", &format!("{method} /{bucket}{rest}"));
        let check = async |algorithm: &str| {
            let shown = ask("GET", "?encryption").gets("200").await;
            assert_eq!(shown.element("SSEAlgorithm"), Some(algorithm));
            for request in [ask("PUT", "/k"), ask("GET", "/k"), ask("HEAD", "/k")] {
                assert_eq!(request.gets("200").await.headers[HEADER], algorithm);
            }
        };
        check(own).await;
        configure(bucket, other).gets("200").await;
        check(other).await;
        ask("DELETE", "?encryption").gets("204").await;
        check(own).await;
    }
}

#[tokio::test]
async fn a_blocked_encryption_type_reads_back_and_a_malformed_one_changes_nothing() {
    let s3 = Fixture::new();
    let kind = |name| format!("<EncryptionType>{name}</EncryptionType>");
    for (types, outcome, stored) in [
        (kind("NONE"), "200", "NONE"),
        (kind("SSE-C"), "200", "SSE-C"),
        (kind("SSE-S3"), "400 MalformedXML", "SSE-C"),
        (kind("NONE") + &kind("SSE-C"), "400 MalformedXML", "SSE-C"),
        ("NONE".into(), "400 MalformedXML", "SSE-C"),
    ] {
        let rule = format!("<Rule><BlockedEncryptionTypes>{types}</BlockedEncryptionTypes></Rule>");
        let root = "ServerSideEncryptionConfiguration";
        let put = s3.by("OWNER", "PUT /box?encryption");
        let put = put.body(&format!("<{root}>{rule}</{root}>"));
        put.gets(outcome).await;
        let shown = s3.by("OWNER", "GET /box?encryption").gets("200").await;
        assert_eq!(shown.element("EncryptionType"), Some(stored));
    }
}
