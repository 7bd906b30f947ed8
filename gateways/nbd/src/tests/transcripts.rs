//! The bytes on the wire, written out from the protocol document without the crate's codec.
//!
//! In a transcript `>` is sent, `<` is expected, and `closed` expects the end of the stream. A word is
//! hexadecimal, `'text'` with `_` for a space, or `HEX*COUNT`. `message` skips a counted error text.

use bytes::Buf as _;

use super::Stage;
use crate::wire::index;

const HELLO: &str = "
    < 'NBDMAGIC' 'IHAVEOPT' 0003
    > 00000003";
/// Opens `d`, 16 blocks of 512 bytes, with simple replies.
const SIMPLE: &str = "
    > 'IHAVEOPT' 00000001 00000001 'd'
    < 0000000000002000 096d";
const STRUCTURED: &str = "
    > 'IHAVEOPT' 00000008 00000000
    < 0003e889045565a9 00000008 00000001 00000000";
const SELECT: &str = "
    > 'IHAVEOPT' 0000000a 0000001c 00000001 'd' 00000001 0000000f 'base:allocation'
    < 0003e889045565a9 0000000a 00000004 00000013 00000001 'base:allocation'
    < 0003e889045565a9 0000000a 00000001 00000000";
const GO: &str = "
    > 'IHAVEOPT' 00000007 00000009 00000001 'd' 0001 0003
    < 0003e889045565a9 00000007 00000003 0000000c 0000 0000000000002000 09ed
    < 0003e889045565a9 00000007 00000003 00000003 0001 'd'
    < 0003e889045565a9 00000007 00000003 0000000e 0003 00000001 00001000 02000000
    < 0003e889045565a9 00000007 00000001 00000000";

fn bytes_of(words: &str) -> Vec<u8> {
    let bytes = |word: &str| {
        if let Some(text) = word.strip_prefix('\'') {
            return text.trim_end_matches('\'').replace('_', " ").into_bytes();
        }
        let (digits, count) = word.split_once('*').unwrap_or((word, "1"));
        hex::decode(digits).unwrap().repeat(count.parse().unwrap())
    };
    words.split_whitespace().flat_map(bytes).collect()
}

async fn play(stage: &Stage, parts: &[&str]) {
    let (mut input, mut writer) = stage.raw().await;
    for line in parts.iter().flat_map(|part| part.lines()).map(str::trim) {
        if let Some(words) = line.strip_prefix('>') {
            writer.write(vec![bytes_of(words).into()]).await.unwrap();
        } else if let Some(words) = line.strip_prefix('<') {
            let expected = bytes_of(words.trim_end_matches("message"));
            assert_eq!(
                input.take(expected.len()).await.expect(line),
                expected,
                "{line}"
            );
            if words.ends_with("message") {
                let length = input.take(4).await.unwrap().get_u32();
                assert!(!input.take(index(length)).await.unwrap().is_empty());
            }
        } else if line == "closed" {
            let before = stage.env.now();
            assert!(input.take(1).await.is_err(), "the connection stays open");
            assert_eq!(
                stage.env.now().since(before).as_secs(),
                0,
                "closed by a time-out"
            );
        } else {
            assert!(line.is_empty() || line.starts_with('#'), "{line}");
        }
    }
}

async fn check(parts: &[&str]) {
    play(&Stage::new(512, 16).await, parts).await;
}

#[tokio::test(start_paused = true)]
async fn an_old_client_gets_padding_and_simple_replies() {
    check(&["
        < 'NBDMAGIC' 'IHAVEOPT' 0003
        > 00000000
        > 'IHAVEOPT' 00000001 00000001 'd'
        < 0000000000002000 096d 00*124
        # Write with FUA, read across its end, flush, trim, read, disconnect.
        > 25609513 0001 0001 0102030405060708 0000000000000200 00000200 ab*512
        < 67446698 00000000 0102030405060708
        > 25609513 0000 0000 0000000000000002 00000000000003fe 00000004
        < 67446698 00000000 0000000000000002 abab0000
        > 25609513 0000 0003 0000000000000003 0000000000000000 00000000
        < 67446698 00000000 0000000000000003
        > 25609513 0000 0004 0000000000000004 0000000000000000 00002000
        < 67446698 00000000 0000000000000004
        > 25609513 0000 0000 0000000000000005 0000000000000200 00000002
        < 67446698 00000000 0000000000000005 0000
        > 25609513 0000 0002 0000000000000006 0000000000000000 00000000
        closed"])
    .await;
}

#[tokio::test(start_paused = true)]
async fn exports_and_contexts_are_listed_and_described() {
    check(&[
        HELLO,
        "
        # The description has an escape character, which becomes a space.
        > 'IHAVEOPT' 00000003 00000000
        < 0003e889045565a9 00000003 00000002 00000008 00000001 'd' 'a_b'
        < 0003e889045565a9 00000003 00000001 00000000
        > 'IHAVEOPT' 00000006 0000000b 00000001 'd' 0002 0002 7777
        < 0003e889045565a9 00000006 00000003 0000000c 0000 0000000000002000 096d
        < 0003e889045565a9 00000006 00000003 00000003 0001 'd'
        < 0003e889045565a9 00000006 00000003 0000000e 0003 00000001 00001000 02000000
        < 0003e889045565a9 00000006 00000003 00000005 0002 'a_b'
        < 0003e889045565a9 00000006 00000001 00000000
        > 'IHAVEOPT' 00000009 00000012 00000001 'd' 00000001 00000005 'base:'
        < 0003e889045565a9 00000009 00000004 00000013 00000000 'base:allocation'
        < 0003e889045565a9 00000009 00000001 00000000
        > 'IHAVEOPT' 00000002 00000000
        < 0003e889045565a9 00000002 00000001 00000000
        closed",
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_option_does_not_end_the_handshake() {
    check(&[
        HELLO,
        "
        # Unknown, TLS, a list with data, a name longer than its option, a context too early.
        > 'IHAVEOPT' 00000063 00000002 ffff
        < 0003e889045565a9 00000063 80000001 message
        > 'IHAVEOPT' 00000005 00000000
        < 0003e889045565a9 00000005 80000001 message
        > 'IHAVEOPT' 00000003 00000001 00
        < 0003e889045565a9 00000003 80000003 message
        > 'IHAVEOPT' 00000007 00000007 ffffffff 'd' 0000
        < 0003e889045565a9 00000007 80000003 message
        > 'IHAVEOPT' 0000000a 00000009 00000001 'd' 00000000
        < 0003e889045565a9 0000000a 80000003 message
        # No default export; an unknown name comes back escaped.
        > 'IHAVEOPT' 00000007 00000006 00000000 0000
        < 0003e889045565a9 00000007 80000006 message
        > 'IHAVEOPT' 00000007 00000007 00000001 0a 0000
        < 0003e889045565a9 00000007 80000006 00000023 '\"\\n\":_no_such_disk_is_exported_here'",
        SIMPLE,
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn structured_replies_carry_data_extents_and_errors() {
    check(&[
        HELLO,
        STRUCTURED,
        SELECT,
        GO,
        "
        > 25609513 0000 0001 0000000000000001 0000000000000400 00000400 cd*1024
        < 67446698 00000000 0000000000000001
        > 25609513 0004 0000 0000000000000002 0000000000000400 00000002
        < 668e33ef 0001 0001 0000000000000002 0000000a 0000000000000400 cdcd
        # A hole from byte 1, two blocks of data, a hole; then only the first extent.
        > 25609513 0000 0007 0000000000000003 0000000000000001 00001000
        < 668e33ef 0001 0005 0000000000000003 0000001c 00000001
        < 000003ff 00000003 00000400 00000000 00000801 00000003
        > 25609513 0008 0007 0000000000000004 0000000000000400 00001000
        < 668e33ef 0001 0005 0000000000000004 0000000c 00000001 00000400 00000000
        # An empty read, and one beyond the end.
        > 25609513 0000 0000 0000000000000005 0000000000000000 00000000
        < 668e33ef 0001 0000 0000000000000005 00000000
        > 25609513 0000 0000 0000000000000006 0000000000002000 00000001
        < 668e33ef 0001 8001 0000000000000006 00000022 00000016
        < 001c 'beyond_the_end_of_the_export'",
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_later_selection_replaces_base_allocation() {
    let none = "
        > 'IHAVEOPT' 0000000a 00000012 00000001 'd' 00000001 00000005 'base:'
        < 0003e889045565a9 0000000a 00000001 00000000";
    let refused = "
        > 25609513 0000 0007 0000000000000001 0000000000000000 00000200
        < 668e33ef 0001 8001 0000000000000001 message";
    check(&[HELLO, STRUCTURED, SELECT, none, GO, refused]).await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_request_gets_an_error_and_changes_nothing() {
    let stage = Stage::new(512, 16).await;
    play(
        &stage,
        &[
            HELLO,
            SIMPLE,
            "
        # Writes beyond the end, and with an offset that wraps around: ENOSPC.
        > 25609513 0000 0001 0000000000000001 0000000000001fff 00000002 ffff
        < 67446698 0000001c 0000000000000001
        > 25609513 0000 0006 0000000000000002 ffffffffffffffff 00000002
        < 67446698 0000001c 0000000000000002
        # A trim beyond the end, an unknown command, flags that do not apply: EINVAL.
        > 25609513 0000 0004 0000000000000003 0000000000002000 00000200
        < 67446698 00000016 0000000000000003
        > 25609513 0000 0063 0000000000000004 0000000000000000 00000200
        < 67446698 00000016 0000000000000004
        > 25609513 0002 0001 0000000000000005 0000000000000000 00000001 ff
        < 67446698 00000016 0000000000000005
        > 25609513 0004 0000 0000000000000006 0000000000000000 00000001
        < 67446698 00000016 0000000000000006",
        ],
    )
    .await;
    stage.disk.state().geometry.read_only = true;
    play(
        &stage,
        &[
            HELLO,
            "
        > 'IHAVEOPT' 00000001 00000001 'd'
        < 0000000000002000 010f
        > 25609513 0000 0001 0000000000000001 0000000000000000 00000001 ff
        < 67446698 00000001 0000000000000001",
        ],
    )
    .await;
    assert_eq!(stage.disk.state().writes, 0);
}

#[tokio::test(start_paused = true)]
async fn a_malformed_message_ends_its_connection_only() {
    let stage = Stage::new(512, 16).await;
    let mut bystander = stage.client().await;
    for transcript in [
        ["< 'NBDMAGIC' 'IHAVEOPT' 0003", "", "> 00000004"],
        [HELLO, "", "> 'IHAVENOT' 00000003 00000000"],
        [HELLO, "", "> 'IHAVEOPT' 00000007 00010001"],
        [HELLO, "", "> 'IHAVEOPT' 00000001 00000001 'x'"],
        [HELLO, SIMPLE, "> ff*28"],
        [HELLO, SIMPLE, "> 25609513 0000 0001 00*16 02000001"],
    ] {
        play(&stage, &[&transcript.join("\n"), "closed"]).await;
        assert_eq!(super::read(&mut bystander, 0, 1).await, [0][..]);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_from_before_the_tls_handshake_counts_after_it() {
    let stage = Stage::new(512, 16).await;
    let tls = hedgerow_net::testing::PretendedTls(hedgerow_env::HostSecurity::Encrypted);
    stage.env.set_host_tls(std::sync::Arc::new(tls));
    let start = "
        > 'IHAVEOPT' 00000005 00000000
        < 0003e889045565a9 00000005 00000001 00000000
        > 'IHAVEOPT' 00000005 00000000
        < 0003e889045565a9 00000005 80000003 message";
    play(&stage, &[HELLO, STRUCTURED, SELECT, start, SIMPLE]).await;
    let smuggled = "
        > 'IHAVEOPT' 00000005 00000000 'IHAVEOPT' 00000001 00000001 'd'
        closed";
    play(&stage, &[HELLO, smuggled]).await;
}

#[tokio::test(start_paused = true)]
async fn a_name_that_is_not_served_in_the_clear_asks_for_tls() {
    let stage = Stage::new(512, 16).await;
    let tls = hedgerow_net::testing::PretendedTls(hedgerow_env::HostSecurity::Encrypted);
    stage.env.set_host_tls(std::sync::Arc::new(tls));
    let clear = "
        > 'IHAVEOPT' 00000006 00000007 00000001 'x' 0000
        < 0003e889045565a9 00000006 80000005 message
        > 'IHAVEOPT' 00000007 00000007 00000001 'x' 0000
        < 0003e889045565a9 00000007 80000005 message
        # TLS brings no default export.
        > 'IHAVEOPT' 00000007 00000006 00000000 0000
        < 0003e889045565a9 00000007 80000006 message";
    let secured = "
        > 'IHAVEOPT' 00000005 00000000
        < 0003e889045565a9 00000005 00000001 00000000
        > 'IHAVEOPT' 00000007 00000007 00000001 'x' 0000
        < 0003e889045565a9 00000007 80000006 message";
    play(&stage, &[HELLO, clear, secured, SIMPLE]).await;
    play(&stage, &[HELLO, clear, SIMPLE]).await;
}
