//! Notification rules, and lifecycle rules that an operator has set, in S3's XML.

use hedgerow_env::WallTime;
use hedgerow_protocol::{ExpiryRule, UploadMethod};

use super::bodies::form;
use super::client::{Draft, Fixture};

const CREATED: &str = "<Event>s3:ObjectCreated:*</Event>";

fn put_rules<'a>(s3: &'a Fixture, rules: &str) -> Draft<'a> {
    let document = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
    s3.by("OWNER", "PUT /box?notification").body(&document)
}

/// The content of the document's root.
async fn rules(s3: &Fixture) -> String {
    let document = s3.by("OWNER", "GET /box?notification").gets("200").await;
    let root = document.body.split_once("<NotificationConfiguration");
    let content = root.unwrap().1.split_once('>').unwrap().1;
    content.replace("</NotificationConfiguration>", "")
}

fn rule(kind: &str, id: &str, arn: &str, rest: &str) -> String {
    format!("<{kind}Configuration><Id>{id}</Id><{kind}>{arn}</{kind}>{rest}</{kind}Configuration>")
}

fn filter(tests: &[(&str, &str)]) -> String {
    let test = |(name, value): &(&str, &str)| {
        format!("<FilterRule><Name>{name}</Name><Value>{value}</Value></FilterRule>")
    };
    let tests = String::from_iter(tests.iter().map(test));
    format!("<Filter><S3Key>{tests}</S3Key></Filter>")
}

#[tokio::test]
async fn notification_rules_read_back_as_they_were_sent() {
    let s3 = Fixture::new();
    assert_eq!(rules(&s3).await, "");
    let filtered = CREATED.to_owned() + &filter(&[("prefix", "a&amp;b/"), ("suffix", ".jpg")]);
    let gone = "<Event>s3:ObjectRemoved:Delete</Event><Event>s3:LifecycleExpiration:*</Event>";
    let sent = [
        rule("Topic", "one", "arn:aws:sns:::shared", &filtered),
        rule("Queue", "two", "arn:aws:sqs:eu-west-1:123:shared", gone),
        rule("Queue", "three", "arn:minio:sqs::shared:webhook", CREATED),
    ];
    put_rules(&s3, &sent.concat()).gets("200").await;
    assert_eq!(rules(&s3).await, sent.concat());
    let unnamed = sent[0]
        .replace("<Id>one</Id>", "")
        .replace("prefix", "Prefix");
    put_rules(&s3, &unnamed).gets("200").await;
    let shown = s3.by("OWNER", "GET /box?notification").gets("200").await;
    let id = shown.element("Id").filter(|id| !id.is_empty()).unwrap();
    assert_eq!(rules(&s3).await, sent[0].replace("one", id));
    put_rules(&s3, "").gets("200").await;
    assert_eq!(rules(&s3).await, "");
}

#[tokio::test]
async fn a_wrong_notification_rule_changes_nothing() {
    let s3 = Fixture::new();
    let topic = |arn, rest: &str| rule("Topic", "new", arn, rest);
    let (shared, invalid) = ("arn:aws:sns:::shared", "400 InvalidArgument");
    let kept = rule("Topic", "kept", shared, CREATED);
    put_rules(&s3, &kept).gets("200").await;
    let filtered = |tests| topic(shared, &(CREATED.to_owned() + &filter(tests)));
    for (wrong, outcome, reason) in [
        (
            topic("arn:aws:sns:::missing", CREATED),
            invalid,
            "no destination called missing",
        ),
        (
            topic("arn:aws:sns:::globex", CREATED),
            invalid,
            "no destination called globex",
        ),
        (
            topic("http://receiver.test/", CREATED),
            invalid,
            "names no destination",
        ),
        (
            topic(shared, "<Event>s3:ObjectAccessed:*</Event>"),
            invalid,
            "not supported",
        ),
        (topic(shared, CREATED).repeat(2), invalid, "unique"),
        (filtered(&[("infix", "a")]), invalid, "prefix or suffix"),
        (
            filtered(&[("prefix", "a"), ("prefix", "b")]),
            invalid,
            "one prefix",
        ),
        (
            topic(shared, &format!("{CREATED}<Prefix>a</Prefix>")),
            "400 MalformedXML",
            "",
        ),
        (
            "<EventBridgeConfiguration/>".into(),
            "501 NotImplemented",
            "TopicConfiguration",
        ),
    ] {
        let reply = put_rules(&s3, &wrong).gets(outcome).await;
        assert!(reply.body.contains(reason), "{}", reply.body);
        assert_eq!(rules(&s3).await, kept);
    }
}

#[tokio::test]
async fn the_holder_learns_who_made_a_change_and_how() {
    let s3 = Fixture::new();
    let open = s3.by("OWNER", "PUT /box?acl");
    (open.header("x-amz-acl", "public-read-write").gets("200")).await;
    let topic = rule("Topic", "all", "arn:aws:sns:::shared", CREATED);
    put_rules(&s3, &topic).gets("200").await;
    let copy = s3.by("INTERN", "PUT /box/copy");
    for (request, method, principal) in [
        (s3.by("OWNER", "PUT /box/k"), UploadMethod::Put, "OWNER"),
        (
            copy.header("x-amz-copy-source", "box/k"),
            UploadMethod::Copy,
            "INTERN",
        ),
        (form(&s3, &[("key", "k")], "data"), UploadMethod::Post, ""),
    ] {
        let reply = request.send().await;
        let origin = s3.store.state().origins.pop().unwrap();
        assert_eq!((origin.method, &*origin.principal), (method, principal));
        assert_eq!(origin.address, "192.0.2.7");
        assert_eq!(reply.headers["x-amz-request-id"], origin.request_id);
    }
}

#[tokio::test]
async fn an_operators_lifecycle_rules_survive_a_client_that_reads_and_writes_them() {
    let s3 = Fixture::new();
    let edits: [fn(&mut ExpiryRule); 6] = [
        |it| (it.prefix, it.days) = ("a&b/".into(), Some(30)),
        |it| (it.date, it.larger_than) = (Some(WallTime(86_400_000)), Some(0)),
        |it| (it.days, it.smaller_than) = (Some(1), Some(9)),
        |it| (it.days, it.tags) = (Some(1), ["a", "b"].map(|it| (it.into(), "1".into())).into()),
        |it| (it.noncurrent_days, it.noncurrent_kept) = (Some(7), 2),
        |it| (it.lone_markers, it.upload_days) = (true, Some(3)),
    ];
    let mut rules = Vec::new();
    for (number, edit) in edits.into_iter().enumerate() {
        let mut rule = ExpiryRule::default();
        edit(&mut rule);
        rule.id = format!("rule {number}");
        rules.push(rule);
    }
    let stored = || s3.store.state().configs["box"].expiry.clone();
    (s3.store.state().configs.entry("box".into()).or_default()).expiry = rules.clone();
    let document = s3.by("OWNER", "GET /box?lifecycle").gets("200").await.body;
    s3.by("OWNER", "DELETE /box?lifecycle").gets("204").await;
    assert_eq!(stored(), []);
    let put = s3.by("OWNER", "PUT /box?lifecycle").body(&document);
    put.gets("200").await;
    assert_eq!(stored(), rules);
}
