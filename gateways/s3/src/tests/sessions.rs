//! `AssumeRole`, and its credentials in each place that takes a signature.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use hedgerow_env::WallTime;
use hedgerow_iam::{Caller, SessionRequest};
use hedgerow_namespace::ObjectService as _;
use serde_json::json;

use super::access::DENIED;
use super::bodies::form;
use super::client::{Draft, Fixture, Session, time_and_scope};
use crate::signature::{ALGORITHM, SigningKey, TOKEN, v2};
use crate::text::percent_encode;

const INVALID: &str = "400 InvalidToken";

/// Allows everything on a resource such as `box/own/*`.
pub(super) fn policy_for(resource: &str) -> String {
    let arn = format!("arn:aws:s3:::{resource}");
    let allow = json!({"Effect": "Allow", "Action": "s3:*", "Resource": arn});
    json!({"Version": "2012-10-17", "Statement": [allow]}).to_string()
}

pub(super) async fn assume(post: Draft<'_>, policy: Option<&str>) -> Session {
    let mut parameters = vec![
        ("Action", "AssumeRole"),
        ("RoleArn", "arn:xxx:xxx:xxx:xxxx"),
    ];
    parameters.extend(policy.map(|policy| ("Policy", policy)));
    post.sts(&parameters).gets("200").await.session()
}

fn version_2<'a>(s3: &'a Fixture, session: &Session, key: &str) -> [Draft<'a>; 2] {
    let Session { id, secret, token } = session;
    let sign = |time| {
        v2::sign(
            secret,
            &format!("PUT\n\n\n{time}\n{TOKEN}:{token}\n/box/{key}"),
        )
    };
    let date = "Thu, 01 Jan 1970 00:00:00 GMT";
    let header = (s3.by("", &format!("PUT /box/{key}")).header("date", date))
        .header("authorization", &format!("AWS {id}:{}", sign(date)))
        .header(TOKEN, token);
    let signature = percent_encode(&sign("60"));
    let query = format!("AWSAccessKeyId={id}&Expires=60&Signature={signature}&{TOKEN}={token}");
    let link = s3.by("", &format!("PUT /box/{key}?{query}"));
    [header, link].map(|draft| draft.without("x-amz-content-sha256"))
}

/// Of version 4 and of version 2.
fn forms<'a>(s3: &'a Fixture, session: &Session, key: &str) -> [Draft<'a>; 2] {
    let Session { id, secret, token } = session;
    let post = |fields: &[(&str, &str)], sign: &dyn Fn(&str) -> Vec<(&'static str, String)>| {
        let mut fields = [fields, &[("key", key), (TOKEN, token)]].concat();
        let mut conditions = Vec::from_iter(fields.iter().map(|(name, it)| json!({*name: it})));
        conditions.push(json!({"bucket": "box"}));
        let policy = json!({"expiration": "2100-01-01T00:00:00Z", "conditions": conditions});
        let policy = BASE64_STANDARD.encode(policy.to_string());
        let signature = sign(&policy);
        fields.push(("policy", &policy));
        fields.extend(
            signature
                .iter()
                .map(|(name, value)| (*name, value.as_str())),
        );
        form(s3, &fields, "data")
    };
    let scope = time_and_scope(0).1;
    let credential = format!("{id}/{scope}");
    let fields = [
        ("x-amz-algorithm", ALGORITHM),
        ("x-amz-credential", &credential),
    ];
    [
        post(&fields, &|policy| {
            vec![(
                "x-amz-signature",
                SigningKey::new(secret, &scope).sign(policy),
            )]
        }),
        post(&[], &|policy| {
            vec![
                ("AWSAccessKeyId", id.clone()),
                ("signature", v2::sign(secret, policy)),
            ]
        }),
    ]
}

/// Uploads `box/KEY` in every way. A form's success is 204.
async fn check_uploads(s3: &Fixture, session: &Session, key: &str, outcome: &str) {
    let put = || s3.during(session, &format!("PUT /box/{key}"));
    let version_4 = [
        put(),
        put().presigned(0),
        put().in_signed_chunks("data", &session.secret),
    ];
    let puts = version_4.into_iter().chain(version_2(s3, session, key));
    let posts = forms(s3, session, key).map(|post| (post, outcome.replace("200", "204")));
    for (request, expected) in puts.map(|put| (put, outcome.into())).chain(posts) {
        request.gets(&expected).await;
        let stored = std::mem::take(&mut s3.store.state().objects);
        assert_eq!(stored.len(), usize::from(outcome == "200"));
    }
}

#[tokio::test]
async fn a_session_signs_headers_links_chunks_and_forms_within_its_policy_until_its_key_goes() {
    let s3 = Fixture::new();
    let session = assume(s3.by("OWNER", "POST /"), Some(&policy_for("box/own/*"))).await;
    check_uploads(&s3, &session, "own/k", "200").await;
    check_uploads(&s3, &session, "owner/k", DENIED).await;
    let put = s3.during(&session, "PUT /box/own/k");
    let with_keys_secret = put.in_signed_chunks("data", "owner");
    with_keys_secret.gets("403 SignatureDoesNotMatch").await;
    s3.store.state().keys_are_replaced = true;
    check_uploads(&s3, &session, "own/k", INVALID).await;
}

#[tokio::test]
async fn credentials_that_do_not_belong_together_or_have_expired_are_refused() {
    let s3 = Fixture::new();
    let policy = policy_for("box/k");
    let session = assume(s3.by("OWNER", "POST /"), Some(&policy)).await;
    let wider = assume(s3.by("OWNER", "POST /"), None).await;
    let encoded = format!(".{}", BASE64_URL_SAFE_NO_PAD.encode(&policy));
    let without_policy = session.token.replace(&encoded, "");
    let Session { id, secret, token } = &session;
    for (id, secret, token, outcome) in [
        (&**id, &**secret, &*without_policy, INVALID),
        (id, secret, &wider.token, INVALID),
        (id, secret, &token[..token.len() - 4], INVALID),
        (id, secret, "FwoGZXIvYXdzE", INVALID),
        (id, secret, "", "403 InvalidAccessKeyId"),
        (id, "owner", token, "403 SignatureDoesNotMatch"),
        (id, &wider.secret, token, "403 SignatureDoesNotMatch"),
        ("OWNER", secret, token, INVALID),
        ("OWNER", secret, "", "403 SignatureDoesNotMatch"),
        ("OWNER", "owner", "", "200"),
    ] {
        let [id, secret, token] = [id, secret, token].map(String::from);
        check_uploads(&s3, &Session { id, secret, token }, "k", outcome).await;
    }
    // The clock of these tests stands at 0, which is also this session's end.
    let key = s3.store.access_key("OWNER").await.unwrap().unwrap();
    let holder = Caller::of_key(key, WallTime(0)).unwrap();
    let ended = holder.assume(SessionRequest::default()).unwrap();
    let (id, secret, token) = (ended.id, ended.secret, ended.token);
    check_uploads(&s3, &Session { id, secret, token }, "k", "400 ExpiredToken").await;
}

#[tokio::test]
async fn a_session_never_allows_more_than_its_source() {
    let s3 = Fixture::new();
    let all = policy_for("*");
    for key in ["READER", "OTHER"] {
        let session = assume(s3.by(key, "POST /"), Some(&all)).await;
        s3.during(&session, "PUT /box/k").gets(DENIED).await;
    }
    let parent = assume(s3.by("OWNER", "POST /"), Some(&policy_for("box/own/*"))).await;
    for policy in [None, Some(&*all)] {
        let child = assume(s3.during(&parent, "POST /"), policy).await;
        s3.during(&child, "PUT /box/own/k").gets("200").await;
        s3.during(&child, "PUT /box/owner/k").gets(DENIED).await;
    }
    s3.limit("INTERN", |it| it.expires = Some(WallTime(1_200_000)));
    let week = [("Action", "AssumeRole"), ("DurationSeconds", "604800")];
    for (post, end) in [
        (s3.by("OWNER", "POST /"), "1970-01-08T00:00:00Z"),
        (s3.by("INTERN", "POST /"), "1970-01-01T00:20:00Z"),
        (s3.during(&parent, "POST /"), "1970-01-01T01:00:00Z"),
    ] {
        let reply = post.sts(&week).gets("200").await;
        assert_eq!(reply.element("Expiration"), Some(end));
    }
}

#[tokio::test]
async fn a_request_for_a_session_is_granted_whole_or_not_at_all() {
    let s3 = Fixture::new();
    let (invalid, malformed) = ("400 ValidationError", "400 MalformedPolicyDocument");
    let large =
        policy_for(&"b".repeat(900)).replace("\"s3:*\"", &json!(vec!["s3:*"; 600]).to_string());
    let with_principal = policy_for("*").replace("\"Effect\"", "\"Principal\":\"*\",\"Effect\"");
    for (name, value, outcome) in [
        ("DurationSeconds", "899", invalid),
        ("DurationSeconds", "604801", invalid),
        ("DurationSeconds", "1h", invalid),
        ("RoleSessionName", "a/b", invalid),
        ("RoleArn", "arn:aws:iam::acme:role/INTERN", DENIED),
        ("RoleArn", "arn:aws:iam::acme:role/OWNER", "200"),
        ("Policy", "", malformed),
        ("Policy", "{}", malformed),
        ("Policy", &with_principal, malformed),
        ("Policy", &large, "400 PackedPolicyTooLarge"),
        (
            "PolicyArns.member.1.arn",
            "arn:aws:iam::aws:policy/ReadOnly",
            "501 NotImplemented",
        ),
        ("Action", "AssumeRole", invalid),
    ] {
        let parameters = [("Action", "AssumeRole"), (name, value)];
        s3.by("OWNER", "POST /")
            .sts(&parameters)
            .gets(outcome)
            .await;
    }
    let anonymous = s3.by("", "POST /").sts(&[("Action", "AssumeRole")]);
    anonymous.gets(DENIED).await;
}

#[tokio::test]
async fn a_session_policy_may_have_the_conditions_of_another_service() {
    let s3 = Fixture::new();
    let condition = json!({"StringLike": {"kms:ViaService": "s3.*.amazonaws.com"}});
    let mut kms = json!({"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*"});
    kms["Condition"] = condition;
    let foreign = json!({ "Statement": kms }).to_string();
    assume(s3.by("OWNER", "POST /"), Some(&foreign)).await;
}
