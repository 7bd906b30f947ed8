//! What a request asks for is done or refused, and what clients send by default is accepted.

use super::client::Fixture;

const REFUSED: &str = "501 NotImplemented";

async fn with_object() -> Fixture {
    let s3 = Fixture::new();
    let put = s3.by("OWNER", "PUT /box/k").body("data");
    (put.header("x-amz-acl", "public-read").gets("200")).await;
    s3
}

#[tokio::test]
async fn a_header_that_is_not_implemented_is_refused_also_in_a_link() {
    let s3 = with_object().await;
    for (line, name, value) in [
        ("PUT /box/new", "x-amz-object-lock-event-hold", "ON"),
        (
            "POST /box/new?uploads",
            "x-amz-object-lock-event-hold",
            "ON",
        ),
        ("PUT /box/new", "x-amz-copy-source-if-match", "tag"),
        ("PUT /box/k?tagging", "x-amz-object-lock-legal-hold", "ON"),
        ("PUT /new", "x-amz-bucket-namespace", "account-regional"),
        ("PUT /new", "x-amz-tagging", "a"),
        ("GET /box", "x-amz-optional-object-attributes", "Novelty"),
        ("GET /box/k", "x-amz-novelty", "1"),
        ("DELETE /box/k", "x-amz-novelty", "1"),
        ("GET /", "x-amz-novelty", "1"),
    ] {
        let reply = s3.by("OWNER", line).header(name, value).gets(REFUSED).await;
        assert!(reply.body.contains(name), "{}", reply.body);
        let joint = if line.contains('?') { '&' } else { '?' };
        let link = s3.by("OWNER", &format!("{line}{joint}{name}={value}"));
        link.presigned(0).gets(REFUSED).await;
    }
    assert_eq!(s3.keys(), ["k"]);
}

#[tokio::test]
async fn a_read_of_an_unknown_subresource_does_not_return_something_else() {
    let s3 = with_object().await;
    for line in [
        "GET /box/k?annotation&annotationName=a",
        "GET /box/k?part&partNumber=1&uploadId=1",
        "GET /box?default-storage-class",
        "POST /box/k?restore",
    ] {
        s3.by("OWNER", line).gets(REFUSED).await;
        s3.by("", line).gets(REFUSED).await;
    }
    for line in ["GET /box/k?novelty=1", "GET /box?start-after=k"] {
        s3.by("OWNER", line).gets(REFUSED).await;
        s3.by("OWNER", line).presigned(0).gets(REFUSED).await;
    }
    let encoded = s3.by("OWNER", "GET /box/k?versionId%3Dnull");
    encoded.gets("400 InvalidArgument").await;
}

#[tokio::test]
async fn what_clients_send_by_default_is_accepted() {
    let s3 = with_object().await;
    for (name, value) in [
        ("x-amz-api-version", "2006-03-01"),
        ("x-amz-checksum-mode", "ENABLED"),
        ("x-amz-request-payer", "requester"),
        ("x-amz-te", "append-md5"),
        ("x-amz-user-agent", "aws-sdk-js/3"),
        ("x-amzn-trace-id", "Root=1"),
    ] {
        let get = s3.by("OWNER", "GET /box/k?x-id=GetObject");
        get.header(name, value).gets("200").await;
    }
    for line in ["GET /box/k?v=2", "GET /box/k?1700000000"] {
        s3.by("", line).gets("200").await;
    }
    let modify = (s3.by("OWNER", "PUT /box/k"))
        .header("x-amz-copy-source", "/box/k")
        .header("x-amz-metadata-directive", "REPLACE")
        .header("x-amz-tagging-count", "1");
    modify.gets("200").await;
}

#[tokio::test]
async fn an_algorithm_without_a_checksum_is_computed_or_refused() {
    let s3 = Fixture::new();
    let put = |name| (s3.by("OWNER", "PUT /box/k")).header("x-amz-sdk-checksum-algorithm", name);
    put("XXHASH3").gets(REFUSED).await;
    let reply = put("CRC32").gets("200").await;
    assert_eq!(reply.headers["x-amz-checksum-crc32"], "AAAAAA==");
}

#[tokio::test]
async fn buckets_are_listed_by_the_region_that_they_report() {
    let s3 = Fixture::new();
    let mut config = hedgerow_protocol::BucketConfig::default();
    (config.documents).insert("s3.region".into(), "eu-west-1".into());
    s3.store.state().configs.insert("bux".into(), config);
    for (region, name) in [
        ("us-east-1", Some("box")),
        ("eu-west-1", Some("bux")),
        ("eu-north-1", None),
    ] {
        let line = format!("GET /?bucket-region={region}&max-buckets=1");
        let reply = s3.by("OWNER", &line).gets("200").await;
        assert_eq!(reply.element("Name"), name);
        assert_eq!(reply.element("BucketRegion"), name.map(|_| region));
        assert_eq!(reply.element("ContinuationToken"), None);
    }
    for (line, region) in [
        ("GET /?max-buckets=1", Some("us-east-1")),
        ("GET /?prefix=bux", Some("eu-west-1")),
        ("GET /?continuation-token=box", Some("eu-west-1")),
        ("GET /", None),
    ] {
        let reply = s3.by("OWNER", line).gets("200").await;
        assert_eq!(reply.element("BucketRegion"), region, "{line}");
    }
}

#[tokio::test]
async fn a_claim_that_a_write_cannot_check_is_refused() {
    let s3 = with_object().await;
    let (since, invalid) = (
        "x-amz-copy-source-if-unmodified-since",
        "400 InvalidArgument",
    );
    for (name, value, outcome) in [
        (since, "2015-01-01T00:00:00Z", invalid),
        ("x-amz-copy-source-if-modified-since", "garbage", invalid),
        ("x-amz-checksum-crc32", "AAAAAA==", REFUSED),
    ] {
        let copy = (s3.by("OWNER", "PUT /box/new")).header("x-amz-copy-source", "/box/k");
        copy.header(name, value).gets(outcome).await;
    }
    for (name, value, outcome) in [
        ("content-digest", "sha-256=:AAAA:", REFUSED),
        ("repr-digest", "sha-256=:AAAA:", REFUSED),
        ("x-amz-decoded-content-length", "99", "400 IncompleteBody"),
    ] {
        let put = s3.by("OWNER", "PUT /box/new").body("data");
        put.header(name, value).gets(outcome).await;
    }
    assert_eq!(s3.keys(), ["k"]);
}
