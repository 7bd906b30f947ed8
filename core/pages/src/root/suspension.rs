//! Suspends what the former cluster has issued, in the copy of a stale root's state.
//!
//! A stale root may lack revocations, and the records of certificates that are valid all the same.
//! So the suspension is a time, and not a list.
//! Does not: enforce the suspension, or lift it (the nodes do).

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AccessKeyRecord, CredentialRecord, HostCertificateRecord, IssuedKind, RecordChange,
    RecordTable, Suspension, TokenRecord, decode, encode,
};

use super::records;
use super::recovery::edit;
use crate::{StateError, Update, View};

const TABLE: RecordTable = RecordTable::SUSPENSION;

/// Suspends whatever was issued before `now`, except the credential whose serial is `spared`.
/// Earlier confirmations end, and so do the join tokens, which cost nothing to replace.
pub(crate) fn suspend(
    state: &mut dyn Update,
    index: u64,
    now: WallTime,
    spared: Option<u128>,
) -> Result<(), StateError> {
    // Certificates state whole seconds. This node's clock may be behind that of an issuer.
    let seconds = (now.0 / 1000).max(newest(state)?.0 / 1000 + 1);
    let suspension = Suspension {
        before: WallTime(seconds * 1000),
        ..Suspension::default()
    };
    edit(state, index, |state| {
        for table in [TABLE, RecordTable::JOIN_TOKENS] {
            for (key, _) in records::all(state, table)? {
                records::remove(state, table, key)?;
            }
        }
        let spared = spared.map(|serial| format!("{serial:032x}"));
        let spared = spared.map(|id| IssuedKind::Credential.confirmation_key(&id));
        for key in spared.into_iter().chain([Suspension::ROW.to_vec()]) {
            let change = RecordChange {
                table: TABLE,
                key,
                seen: records::absent_revision(state, TABLE)?,
                nonce: 0,
                value: Some(encode(&suspension).to_vec()),
            };
            records::change(state, &change)?;
        }
        Ok(())
    })
}

/// The latest time of issue that the state records, or that of an earlier suspension.
fn newest(view: &dyn View) -> Result<WallTime, StateError> {
    // An envelope begins with its kind, so at most one of these decodes.
    let time = |value: &[u8]| {
        let times = [
            decode::<TokenRecord>(value).map(|it| it.view.created),
            decode::<AccessKeyRecord>(value).map(|it| it.view.created),
            decode::<CredentialRecord>(value).map(|it| it.created),
            decode::<HostCertificateRecord>(value).map(|it| it.created),
            decode::<Suspension>(value).map(|it| it.before),
        ];
        times.into_iter().find_map(Result::ok)
    };
    let mut newest = WallTime(0);
    for table in [
        RecordTable::TOKENS,
        RecordTable::ACCESS_KEYS,
        RecordTable::PKI,
        TABLE,
    ] {
        let rows = records::all(view, table)?;
        let times = rows.iter().filter_map(|(_, row)| time(&row.value));
        newest = times.fold(newest, WallTime::max);
    }
    Ok(newest)
}
