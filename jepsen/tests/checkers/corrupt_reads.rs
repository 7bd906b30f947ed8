//! Histories in which a read returned corrupt data, or no operation succeeded.

use hedgerow_jepsen::command::{check, page};
use hedgerow_jepsen::history::History;
use hedgerow_jepsen::run::workload::block::{Span, answer, content};

/// One call and its success.
fn call(function: &str, rest: &str, answer: &str) -> String {
    format!(
        "{{:process 0 :type :invoke :f :{function} {rest}}}\n\
         {{:process 0 :type :ok :f :{function} :value {answer}}}\n"
    )
}

fn invalid(model: &str, history: &str) -> String {
    let (code, output) = check(model, None, history.as_bytes(), false);
    assert_eq!(code, 1, "{output}");
    output
}

#[test]
fn a_flipped_bit_is_explained_in_every_form_of_the_history_and_of_the_verdict() {
    let span = Span { first: 9, count: 2 };
    let mut bytes = content(span, 78, 512).to_vec();
    bytes[512 + 32] ^= 1;
    let text = call("write", ":value [9 2 78]", "nil")
        + &call(
            "read",
            ":value [9 2]",
            &answer(span, &bytes, 512).to_string(),
        );
    let said = "operation 1 read corrupt data: the 512 bytes at offset 5120 are the data of the \
                write with tag 78, except for the byte at offset 5152: read 4f instead of 4e; \
                operation 0 wrote 78";
    let history = History::parse(text.as_bytes()).unwrap();
    for form in [
        history.to_edn().into_bytes(),
        history.to_log().into_bytes(),
        history.to_binary(),
    ] {
        for (model, json) in [("block", false), ("block", true), ("snapshot", false)] {
            let (code, output) = check(model, None, &form, json);
            assert!(code == 1 && output.contains(said), "{output}");
            assert!(output.contains("block 10"), "{output}");
        }
        assert!(page("run", "block", None, &form).2.unwrap().contains(said));
    }
}

#[test]
fn the_tag_that_earlier_releases_recorded_is_called_corrupt_unless_it_was_written() {
    let tag = i64::MAX;
    let read = call("read", ":value [4 2]", &format!("[4 2 [0 {tag}]]"));
    let output = invalid("block", &read);
    let said = "block 5\n  operation 0 read corrupt data: the history does not record the bytes";
    assert!(output.contains(said), "{output}");
    let write = call("write", &format!(":value [5 1 {tag}]"), "nil");
    assert_eq!(check("block", None, (write + &read).as_bytes(), false).0, 0);
}

#[test]
fn registers_records_and_listings_name_the_key_and_the_write() {
    let corrupt = "{:corrupt \"a torn record\" :writes [7]}";
    let said = "key 3\n  operation 1 read corrupt data: a torn record; operation 0 wrote 7";
    let read = call("read", ":key 3 :value nil", corrupt);
    let list = call("list", ":value nil", &format!("{{3 {corrupt}}}"));
    for (model, written, read) in [
        ("cas-register", "7", &read),
        ("cas-register", "7", &list),
        ("share", "[nil 7]", &read),
    ] {
        let write = call("write", &format!(":key 3 :value {written}"), written);
        let output = invalid(model, &(write + read));
        assert!(output.contains(said), "{output}");
    }
}

#[test]
fn a_value_of_another_key_names_its_write() {
    let history = call("write", ":key 3 :value 7", "7") + &call("read", ":key 4 :value nil", "7");
    let output = invalid("cas-register", &history);
    assert!(
        output.contains("; operation 0 wrote 7 to key 3"),
        "{output}"
    );
}

#[test]
fn a_history_without_a_success_is_not_valid() {
    for ending in ["fail", "info"] {
        let history = call("write", ":value 1", "1").replace(":ok", &format!(":{ending}"));
        let (code, output) = check("register", None, history.as_bytes(), false);
        assert_eq!(code, 3, "{output}");
        assert!(
            output.starts_with("unknown: no operation succeeded"),
            "{output}"
        );
        assert_eq!(page("run", "register", None, history.as_bytes()).0, 3);
    }
}
