//! Suspends what the former cluster has issued, in the copy of a stale root's state.
//!
//! A stale root may lack revocations, and the records of certificates that are valid all the same.
//! So the suspension is a time, and not a list. Only peers and accounts are marked one by one.
//! Does not: enforce the suspension, or lift it (the nodes do).

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AccessKeyRecord, AccountRecord, CredentialRecord, Envelope, HostCertificateRecord, IssuedKind,
    PeerRecord, RecordChange, RecordTable, Suspension, TEMP_URL_KEY_NAMES, TokenRecord, decode,
    encode,
};

use super::records;
use super::recovery::edit;
use super::tables::Stop;
use crate::state::{StateError, Update, View};

const TABLE: RecordTable = RecordTable::SUSPENSION;

/// Suspends whatever was issued before `now`, except the credential whose serial is `spared`.
/// Earlier confirmations end, and so do join tokens and invitations, which are easily replaced.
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
        mark(state, RecordTable::PEERS, |peer: &mut PeerRecord| {
            peer.invitation = None;
            peer.extensions.set_suspended(peer.link.is_some());
        })?;
        mark(
            state,
            RecordTable::ACCOUNTS,
            |account: &mut AccountRecord| {
                for name in TEMP_URL_KEY_NAMES {
                    account.set_suspended(name, true);
                }
            },
        )?;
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

/// Applies `change` to each record of `table`. One that cannot be decoded admits nobody.
fn mark<T: Envelope>(
    state: &mut dyn Update,
    table: RecordTable,
    change: impl Fn(&mut T),
) -> Result<(), Stop> {
    for (key, row) in records::all(state, table)? {
        let Ok(mut record) = decode::<T>(&row.value) else {
            continue;
        };
        change(&mut record);
        let marking = RecordChange {
            table,
            key,
            seen: row.revision,
            nonce: !row.nonce,
            value: Some(encode(&record).to_vec()),
        };
        records::change(state, &marking)?;
    }
    Ok(())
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
