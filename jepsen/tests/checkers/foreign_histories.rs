//! Histories as other tools and editors write them.

use hedgerow_jepsen::command::check;
use hedgerow_jepsen::history::{History, Value};

/// Write skew, with a nemesis between the calls.
const EDN: &str = r#"{:type :invoke, :process 0, :value [["r" 1 nil] ["append" 2 1]]}
{:type :invoke, :process 1, :f nil, :value [["r" 2 nil] ["append" 1 2]]}
{:type :info, :process :nemesis, :f :start, :value true}
{:type :ok, :process 0, :value [["r" 1 []] ["append" 2 1]]}
{:type :ok, :process 1, :f :txn, :value [["r" 2 []] ["append" 1 2]]}
"#;
const JSON_LINES: &str = r#"{"type":"invoke","process":0,"value":[["r",1,null],["append",2,1]]}
{"type": "invoke", "process": "1", "f": null, "value": [["r", 2, null], ["append", 1, 2]]}
{"type":"info","process":"nemesis","f":"start","value":true,"time":1.5,"rate":NaN}
{"type":"ok","process":0.0,"value":[["r",1.0,[]],["append",2,1]],"id":99999999999999999999}
{"type":"ok","process":1,"f":"txn","value":[["r",2,[]],["append",1,2]],"note":"\ud83d"}
"#;

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut bytes = b"\x1f\x8b\x08\x08\0\0\0\0\0\x03history.edn\0".to_vec();
    bytes.extend(miniz_oxide::deflate::compress_to_vec(text, 6));
    bytes.extend(crc32fast::hash(text).to_le_bytes());
    bytes.extend(&text.len().to_le_bytes()[..4]);
    bytes
}

fn refusal(text: &[u8]) -> String {
    History::parse(text).expect_err("refused").to_string()
}

#[test]
fn every_encoding_gives_the_same_events_on_the_same_lines() {
    let expected = History::parse(EDN.as_bytes()).unwrap();
    assert_eq!(check("list-append", None, EDN.as_bytes(), false).0, 1);
    let array = format!("[{}]", JSON_LINES.trim_end().replace('\n', ",\n"));
    for text in [EDN, JSON_LINES, &array, &expected.to_log()] {
        for ending in ["\n", "\r\n", "\r"] {
            let text = text.replace('\n', ending);
            let marked = format!("\u{feff}{text}");
            let (front, back) = text.as_bytes().split_at(100);
            for bytes in [
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                gzip(marked.as_bytes()),
                [gzip(front), gzip(back)].concat(),
                text.clone().into_bytes(),
            ] {
                assert_eq!(History::parse(&bytes).as_ref(), Ok(&expected), "{text}");
            }
        }
    }
    assert_eq!(History::parse(&gzip(&expected.to_binary())), Ok(expected));
    assert!(refusal(b"[\r\r\n\xff").starts_with("line 3: expected UTF-8"));
}

#[test]
fn a_truncated_or_damaged_gzip_stream_is_refused() {
    let long = EDN.repeat(1_000);
    let mut bytes = gzip(long.as_bytes());
    assert_eq!(History::parse(&bytes).unwrap().events.len(), 5_000);
    for length in (3..40).chain(bytes.len() - 20..bytes.len()) {
        assert!(refusal(&bytes[..length]).starts_with("gzip stream"));
    }
    let checksum = bytes.len() - 8;
    bytes[checksum] ^= 1;
    assert!(refusal(&bytes).ends_with("a wrong checksum"));
}

#[test]
fn what_clojure_prints_matters_only_where_it_is_judged() {
    for form in [
        "1/2",
        "99999999999999999999N",
        "0xffffffffffffffff",
        r#"#"a\d+\"}""#,
        "#'clojure.core/inc",
        "#<Atom@5f: #<Object a->b {>>",
        "#<AssertionError Assert failed: (< 2 1)>",
        "#<Token dG9rZW4=>",
        "#=(java.lang.Long. 1)",
        "#{##NaN ##NaN}",
        "{:class [B, :of [Ljava.lang.String;}",
        "{:a 1, ...}",
        "[# :]",
        ":connection refused",
        r"\ud83d",
        r#"#error {:cause "x", :data {:share 2/3}}"#,
    ] {
        let text = format!(
            "{{:type :invoke, :process 0, :f :write, :value 1, :debug {form}, :time {form}}}\n\
             {{:value {form}, :type :info, :f {form}, :process :nemesis}}\n\
             {{:type :info, :process 0, :f :write, :value {form}, :error {form}}}\n\
             {{:type :invoke, :process 1, :f :read}}\n"
        );
        let history = History::parse(text.as_bytes()).unwrap_or_else(|e| panic!("{form}: {e}"));
        assert_eq!(history.calls().unwrap().len(), 2, "{form}");
        assert_eq!(History::parse(history.to_edn().as_bytes()), Ok(history));
        let judged = format!("{text}{{:type :ok, :process 1, :f :read, :value {form}}}");
        assert!(refusal(judged.as_bytes()).starts_with("line 5: "), "{form}");
        let log = format!("0\t:invoke\t:write\t1\n0\t:fail\t:write\t{form}\t{form}\n");
        let (_, output) = check("register", None, log.as_bytes(), false);
        let said = "unknown: no operation succeeded (1 operations";
        assert!(output.starts_with(said), "{form}: {output}");
    }
}

#[test]
fn what_would_go_unjudged_or_be_guessed_is_refused() {
    let call = "{:type :invoke, :f :read}\n";
    let turns = format!("{call}{{:type :ok, :f :read, :value 1}}\n{call}");
    assert_eq!(check("register", None, turns.as_bytes(), false).0, 1);
    for (text, said) in [
        (
            &*call.repeat(2),
            "line 2: expected an operation with :process",
        ),
        (
            "{:type :invoke, :process 0, :value 1}",
            "an operation with :f",
        ),
        (
            r#"{"type":"invoke","process":"c1","f":"read"}"#,
            "a process number",
        ),
        (
            r#"{"type":"ok","process":0,"f":"read","value":None}"#,
            "a JSON value",
        ),
        ("[{\"type\":\"ok\",\n\"process\":", "line 2: expected }"),
        (
            "{:type :info, :process :nemesis, :value [#<Error a < b>]}\n\
             {:type :invoke, :process 0, :f :read}\n\
             {:type :info, :process :nemesis, :value [#<Error a > b>]}",
            "line 1: expected > for a #<",
        ),
        ("// exported\n[]", "line 1: expected EDN, JSON or a line"),
    ] {
        let error = refusal(text.as_bytes());
        assert!(error.contains(said), "{error}");
    }
}

#[test]
fn string_keys_are_edn_too_and_json_lists_numeric_keys() {
    let edn = History::parse(br#"{"type" :invoke "process" 0 "f" :write "value" :a}"#);
    assert_eq!(edn.unwrap().events[0].value, Value::keyword("a"));
    let json = r#"{"type":"invoke","process":0,"f":"write","key":1,"value":5}
                  {"type":"ok","process":0,"f":"write","key":1,"value":5}
                  {"type":"invoke","process":0,"f":"list"}
                  {"type":"ok","process":0,"f":"list","value":{"1":5}}"#;
    assert_eq!(check("cas-register", None, json.as_bytes(), false).0, 0);
}
