//! The S3 store against a scripted service. The end-to-end test `backup` has a real one.

use std::sync::{Arc, Mutex};

use hedgerow_env::StreamKind;
use hedgerow_net::testing::MemoryNetwork;

use super::s3_access;
use crate::Target;
use crate::store::{self, Store};

/// A store whose service gives these responses in turn, and the request lines that it gets. After
/// an empty response it stays silent.
async fn scripted(responses: Vec<String>) -> (Arc<dyn Store>, Arc<Mutex<Vec<String>>>) {
    let env = MemoryNetwork::new(1).env();
    let listening = env.network().listen("s3.test:80", StreamKind::Client);
    let (mut listener, lines) = (listening.await.unwrap(), Arc::new(Mutex::new(Vec::new())));
    let heard = Arc::clone(&lines);
    env.spawn("service", async move {
        let mut silent = Vec::new();
        for response in responses {
            let mut stream = listener.accept().await.unwrap();
            let mut head = String::new();
            while !head.contains("\r\n\r\n") {
                head += std::str::from_utf8(&stream.reader.read(4096).await.unwrap()).unwrap();
            }
            // The MD5 of an empty body, which is all that these tests put.
            let has_checksum = head.contains("content-md5: 1B2M2Y8AsgTpgAmY7PhCfg==");
            assert_eq!(has_checksum, head.starts_with("PUT"));
            (heard.lock().unwrap()).push(head.lines().next().unwrap().to_owned());
            if response.is_empty() {
                silent.push(stream);
                continue;
            }
            stream.writer.write(vec![response.into()]).await.unwrap();
            stream.writer.shutdown().await.unwrap();
        }
    });
    let target = Target::new("s3://b/p", Some(s3_access("http://s3.test"))).unwrap();
    (store::open(&env, &target), lines)
}

fn response(status: u16, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
}

fn error(status: u16, code: &str) -> String {
    let body = format!("<Error><Code>{code}</Code><Message>hunter2-token</Message></Error>");
    response(status, &body)
}

#[tokio::test(start_paused = true)]
async fn a_busy_a_silent_and_a_truncating_service_are_asked_again() {
    let cut_off = response(200, "whole").replace("whole", "who");
    let (busy, silent) = (error(503, "SlowDown"), String::new());
    let script = vec![
        response(200, ""),
        busy,
        cut_off,
        silent,
        response(200, "whole"),
    ];
    let (store, lines) = scripted(script).await;
    assert!(store.exists("k").await.unwrap());
    assert_eq!(store.get("k", 100).await.unwrap().unwrap(), "whole");
    assert_eq!(lines.lock().unwrap()[1..], ["GET /b/p/k HTTP/1.1"; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_throttles_from_the_start_is_waited_for() {
    let mut script = vec![error(503, "SlowDown"); 10];
    script.push(response(200, "whole"));
    let (store, _) = scripted(script).await;
    assert_eq!(store.get("k", 1000).await.unwrap().unwrap(), "whole");
}

#[tokio::test(start_paused = true)]
async fn only_no_such_key_means_absent_and_no_error_quotes_a_secret() {
    let (store, _) = scripted(vec![error(404, "NoSuchKey")]).await;
    assert_eq!(store.get("k", 1000).await, Ok(None));
    for (answer, cause) in [
        (error(404, "NoSuchBucket"), "create the bucket"),
        (response(404, "a proxy's page"), "404"),
        (error(403, "SignatureDoesNotMatch"), "check the access key"),
        (error(307, "TemporaryRedirect"), "307"),
    ] {
        let (store, lines) = scripted(vec![answer]).await;
        let text = store.get("k", 1000).await.unwrap_err().to_string();
        assert!(text.contains(cause) && !text.contains("hunter2"), "{text}");
        assert_eq!(lines.lock().unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_follows_its_pages_and_is_never_taken_in_part() {
    let page = |name: &str, end: &str| {
        let file = format!("<Contents><Key>p/f/{name}</Key><Size>7</Size></Contents>");
        response(
            200,
            &format!("<ListBucketResult>{file}{end}</ListBucketResult>"),
        )
    };
    let more = "<IsTruncated>true</IsTruncated>";
    let first = page(
        "a",
        &format!("{more}<NextContinuationToken>x/&#43;&amp;=</NextContinuationToken>"),
    );
    let (store, lines) = scripted(vec![first, page("b", "<IsTruncated>false</IsTruncated>")]).await;
    let names = store.list("f").await.unwrap().into_iter();
    assert_eq!(names.map(|file| file.name).collect::<Vec<_>>(), ["a", "b"]);
    let second = "GET /b?continuation-token=x%2F%2B%26%3D&list-type=2&prefix=p%2Ff%2F HTTP/1.1";
    assert_eq!(lines.lock().unwrap()[1], second);
    for wrong in [page("a", more), response(200, "<html></html>")] {
        scripted(vec![wrong]).await.0.list("f").await.unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_has_the_checksum_that_a_locked_bucket_demands() {
    let (store, _) = scripted(vec![response(200, "")]).await;
    store.put("k", "".into()).await.unwrap();
}
