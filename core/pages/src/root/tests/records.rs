//! Management records: retries, delayed changes, limits and paging.

use hedgerow_protocol::{
    RECORD_KEY_BYTES_MAX, RECORD_PAGE_MAX, RECORD_VALUE_BYTES_MAX, RECORDS_MAX, RecordChange,
    RecordPage, RecordQuery, RecordTable, RefusalKind, RootAnswer, RootCommand, RootOutcome,
    RootQuery,
};

use super::Root;

const TABLE: RecordTable = RecordTable::TOKENS;

impl Root {
    fn record_page(&self, table: RecordTable, from: &[u8], limit: u32) -> RecordPage {
        let from = from.to_vec();
        match self.ask(&RootQuery::Records(RecordQuery { table, from, limit })) {
            RootAnswer::Records(page) => page,
            other => panic!("expected records, got {other:?}"),
        }
    }

    fn record_value(&self, key: &[u8]) -> Option<Vec<u8>> {
        let mut rows = self.record_page(TABLE, key, 1).rows;
        let (_, row) = rows.pop().filter(|(found, _)| found == key)?;
        Some(row.value)
    }

    /// The change that a requester sends who reads the record now.
    fn record_change(&self, key: &[u8], value: Option<&[u8]>) -> RootCommand {
        let page = self.record_page(TABLE, key, 1);
        let row = page.rows.first().filter(|(found, _)| found == key);
        RootCommand::ChangeRecord(RecordChange {
            table: TABLE,
            key: key.to_vec(),
            seen: row.map_or(page.absent_revision, |(_, row)| row.revision),
            nonce: self.index,
            value: value.map(<[u8]>::to_vec),
        })
    }

    /// Changes a record, and returns the command for a later copy.
    fn set_record(&mut self, key: &[u8], value: Option<&[u8]>) -> RootCommand {
        let command = self.record_change(key, value);
        assert_eq!(self.run(command.clone()), RootOutcome::Done);
        command
    }

    fn refusal_kind(&mut self, command: RootCommand) -> RefusalKind {
        RefusalKind::from(&self.refused(command))
    }
}

#[test]
fn a_retry_is_answered_as_done_and_changes_nothing() {
    let mut root = Root::ready();
    for value in [Some(&b"1"[..]), Some(b"2"), None] {
        let command = root.set_record(b"a", value);
        let before = root.state.clone();
        assert_eq!(root.run(command), RootOutcome::Done);
        assert_eq!(root.state, before);
        assert_eq!(root.record_value(b"a").as_deref(), value);
    }
}

#[test]
fn a_delayed_change_undoes_no_later_one() {
    let mut root = Root::ready();
    let creation = root.set_record(b"a", Some(b"1"));
    let update = root.set_record(b"a", Some(b"2"));
    assert_eq!(root.refusal_kind(creation.clone()), RefusalKind::CHANGED);

    let deletion = root.set_record(b"a", None);
    for late in [&creation, &update] {
        assert_eq!(root.refusal_kind(late.clone()), RefusalKind::CHANGED);
    }
    assert_eq!(root.record_value(b"a"), None);

    root.set_record(b"a", Some(b"3"));
    for late in [creation, update, deletion] {
        assert_eq!(root.refusal_kind(late), RefusalKind::CHANGED);
    }
    assert_eq!(root.record_value(b"a"), Some(b"3".to_vec()));
}

#[test]
fn keys_and_values_have_limits() {
    let mut root = Root::ready();
    let (key, value) = (
        [1; RECORD_KEY_BYTES_MAX + 1],
        vec![2; RECORD_VALUE_BYTES_MAX + 1],
    );
    root.set_record(&key[1..], Some(&value[1..]));
    for (key, value) in [(&key[..], &value[1..]), (&key[1..], &value[..])] {
        let command = root.record_change(key, Some(value));
        assert_eq!(root.refusal_kind(command), RefusalKind::INVALID);
    }
}

#[test]
fn a_full_table_takes_changes_but_no_new_record_and_is_read_in_pages() {
    let mut root = Root::ready();
    for number in 0..RECORDS_MAX {
        root.set_record(&number.to_be_bytes(), Some(b""));
    }
    let one_more = root.record_change(b"z", Some(b""));
    assert_eq!(root.refusal_kind(one_more), RefusalKind::QUOTA_EXCEEDED);
    root.set_record(&0_u64.to_be_bytes(), Some(b"changed"));
    root.set_record(&1_u64.to_be_bytes(), None);
    root.set_record(b"z", Some(b""));

    let page = root.record_page(TABLE, &1_u64.to_be_bytes(), u32::MAX);
    let keys: Vec<Vec<u8>> = page.rows.into_iter().map(|(key, _)| key).collect();
    let expected = (2..2 + u64::from(RECORD_PAGE_MAX)).map(u64::to_be_bytes);
    assert_eq!(keys, expected.collect::<Vec<_>>());
    for other in [RecordTable(TABLE.0 - 1), RecordTable(u8::MAX)] {
        assert_eq!(root.record_page(other, b"", 10), RecordPage::default());
    }
}

#[test]
fn a_suspension_spares_one_credential_and_ends_earlier_confirmations_and_join_tokens() {
    use hedgerow_env::WallTime;
    use hedgerow_protocol::{HostCertificateRecord, IssuedKind, Suspension, decode, encode};

    let mut root = super::lifecycle::healing();
    let mut host = HostCertificateRecord::default();
    host.created = WallTime(7500);
    for table in [RecordTable::PKI, RecordTable::JOIN_TOKENS] {
        let change = RecordChange {
            table,
            key: b"one".to_vec(),
            seen: 0,
            nonce: 1,
            value: Some(encode(&host).to_vec()),
        };
        assert!(crate::root::records::change(&mut root.state, &change).is_ok());
    }
    // The first clock is behind that of the issuer, and the second behind the first suspension.
    for (now, serial, before) in [(2000, 1, 8000), (3000, 2, 9000), (20_900, 3, 20_000)] {
        root.index += 1;
        let (state, now) = (&mut root.state, WallTime(now));
        crate::root::suspension::suspend(state, root.index, now, Some(serial)).unwrap();
        let rows = root.record_page(RecordTable::SUSPENSION, b"", 9).rows;
        let time = |value: &[u8]| decode::<Suspension>(value).unwrap().before.0;
        let rows = Vec::from_iter(rows.into_iter().map(|(key, row)| (key, time(&row.value))));
        let spared = IssuedKind::Credential.confirmation_key(&format!("{serial:032x}"));
        assert_eq!(rows, [(Vec::new(), before), (spared, before)]);
    }
    let joins = root.record_page(RecordTable::JOIN_TOKENS, b"", 9);
    assert!(joins.rows.is_empty());
}
