//! Commands beyond [`Command`](super::Command): COMPARE AND WRITE, persistent reservations, and
//! any CDB at all.

use bytes::Bytes;

use super::{CommandError, InitiatorSession};

/// Room for the keys of all registrations that a unit may have.
const KEYS_BYTES: u16 = 8192;

/// Any CDB, with its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawCommand {
    pub(super) cdb: [u8; 16],
    pub(super) data: Bytes,
    pub(super) expected_bytes: u32,
}

impl RawCommand {
    /// A command that returns up to `expected_bytes`. A CDB has at most 16 bytes.
    #[must_use]
    pub fn reading(cdb: &[u8], expected_bytes: u32) -> Self {
        let mut padded = [0; 16];
        padded[..cdb.len()].copy_from_slice(cdb);
        Self {
            cdb: padded,
            data: Bytes::new(),
            expected_bytes,
        }
    }

    /// A command that sends `data`.
    #[must_use]
    pub fn writing(cdb: &[u8], data: impl Into<Bytes>) -> Self {
        Self {
            data: data.into(),
            ..Self::reading(cdb, 0)
        }
    }
}

/// Service actions of PERSISTENT RESERVE OUT (SPC-4 6.16.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveAction {
    /// Replaces `key` (0 if there is none) with `action_key` (0 unregisters).
    Register = 0,
    /// Takes the reservation.
    Reserve = 1,
    /// Gives it back.
    Release = 2,
    /// Removes the reservation and all registrations.
    Clear = 3,
    /// Removes the registrations of `action_key`, and takes their reservation.
    Preempt = 4,
    /// The same, and aborts their commands.
    PreemptAndAbort = 5,
    /// Registers `action_key`, whatever was registered.
    RegisterIgnoringKey = 6,
}

/// PERSISTENT RESERVE OUT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReserveOut {
    /// What to do.
    pub action: ReserveAction,
    /// The reservation's type: 1, 3, or 5 to 8.
    pub kind: u8,
    /// RESERVATION KEY.
    pub key: u64,
    /// SERVICE ACTION RESERVATION KEY.
    pub action_key: u64,
    /// ALL_TG_PT.
    pub all_target_ports: bool,
    /// APTPL.
    pub persist: bool,
}

impl ReserveOut {
    /// As fencing agents on Linux send it: write exclusive, registrants only, with APTPL.
    #[must_use]
    pub fn new(action: ReserveAction, key: u64, action_key: u64) -> Self {
        Self {
            action,
            kind: 5,
            key,
            action_key,
            all_target_ports: false,
            persist: true,
        }
    }
}

/// One segment of an EXTENDED COPY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockCopy {
    /// The source and the destination: each disk's designator, and its first block.
    sides: [([u8; 16], u64); 2],
    block_count: u16,
}

impl BlockCopy {
    /// Each side is a disk's [designator](InitiatorSession::designator) and its first block.
    #[must_use]
    pub fn new(source: ([u8; 16], u64), destination: ([u8; 16], u64), block_count: u16) -> Self {
        let sides = [source, destination];
        Self { sides, block_count }
    }

    /// The parameter list of SPC-4 6.4.3, without a list identifier.
    fn list(&self) -> Vec<u8> {
        let mut list = vec![0, 0x18, 0, 64, 0, 0, 0, 0, 0, 0, 0, 28, 0, 0, 0, 0];
        for (designator, _) in self.sides {
            list.extend([0xe4, 0, 0, 0, 1, EUI_64, 0, 16]);
            list.extend(designator);
            list.extend([0; 8]);
        }
        list.extend([0x02, 0, 0, 24, 0, 0, 0, 1, 0, 0]);
        list.extend(self.block_count.to_be_bytes());
        list.extend(self.sides.iter().flat_map(|(_, first)| first.to_be_bytes()));
        list
    }
}

/// The type of designator that has a disk's whole identity.
const EUI_64: u8 = 2;

impl InitiatorSession {
    /// The disk's EUI-64 designator, from VPD page 0x83.
    ///
    /// # Errors
    /// As [`InitiatorSession::perform`]; [`CommandError::Length`] if the page has none.
    pub async fn designator(&self) -> Result<[u8; 16], CommandError> {
        let inquiry = RawCommand::reading(&[0x12, 1, 0x83, 4, 0, 0], 1024);
        let page = self.perform_raw(inquiry).await?;
        let mut rest = page.get(4..).unwrap_or_default();
        while let [_, kind, _, length, after @ ..] = rest
            && let Some((value, next)) = after.split_at_checked(usize::from(*length))
        {
            match value.try_into() {
                Ok(value) if kind & 0x3f == EUI_64 => return Ok(value),
                _ => rest = next,
            }
        }
        Err(CommandError::Length)
    }

    /// EXTENDED COPY (LID1).
    ///
    /// # Errors
    /// As [`InitiatorSession::perform`].
    pub async fn extended_copy(&self, copy: BlockCopy) -> Result<(), CommandError> {
        let (mut cdb, list) = ([0; 16], copy.list());
        (cdb[0], cdb[13]) = (0x83, u8::try_from(list.len()).expect("one segment"));
        let command = RawCommand::writing(&cdb, list);
        self.perform_raw(command).await.map(drop)
    }

    /// COMPARE AND WRITE. True if the blocks held `expected` and now hold `data`.
    ///
    /// # Errors
    /// As [`InitiatorSession::perform`]. A miscompare is no error.
    pub async fn compare_and_write(
        &self,
        first_block: u64,
        block_count: u8,
        expected: &[u8],
        data: &[u8],
    ) -> Result<bool, CommandError> {
        let mut cdb = [0; 16];
        (cdb[0], cdb[13]) = (0x89, block_count);
        cdb[2..10].copy_from_slice(&first_block.to_be_bytes());
        let command = RawCommand::writing(&cdb, [expected, data].concat());
        match self.perform_raw(command).await {
            Ok(_) => Ok(true),
            Err(CommandError::Sense { key: 0xe, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// PERSISTENT RESERVE OUT.
    ///
    /// # Errors
    /// As [`InitiatorSession::perform`].
    pub async fn reserve_out(&self, request: ReserveOut) -> Result<(), CommandError> {
        let keys = [request.key, request.action_key, 0];
        let mut list = keys.map(u64::to_be_bytes).concat();
        list[20] = u8::from(request.all_target_ports) << 2 | u8::from(request.persist);
        let cdb = [0x5f, request.action as u8, request.kind, 0, 0, 0, 0, 0, 24];
        let command = RawCommand::writing(&cdb, list);
        self.perform_raw(command).await.map(drop)
    }

    /// READ KEYS: the generation, and the key of each registration.
    ///
    /// # Errors
    /// As [`InitiatorSession::perform`].
    pub async fn read_keys(&self) -> Result<(u32, Vec<u64>), CommandError> {
        let (generation, body) = self.reserve_in(0).await?;
        let keys = body.as_chunks().0.iter().copied();
        Ok((generation, keys.map(u64::from_be_bytes).collect()))
    }

    /// READ RESERVATION: the holder's key (0 if all registrants hold it) and the type.
    ///
    /// # Errors
    /// As [`InitiatorSession::perform`].
    pub async fn read_reservation(&self) -> Result<Option<(u64, u8)>, CommandError> {
        let (_, body) = self.reserve_in(1).await?;
        match (body.first_chunk(), body.get(13)) {
            (Some(key), Some(kind)) => Ok(Some((u64::from_be_bytes(*key), kind & 0x0f))),
            _ if body.is_empty() => Ok(None),
            _ => Err(CommandError::Length),
        }
    }

    async fn reserve_in(&self, action: u8) -> Result<(u32, Bytes), CommandError> {
        let [high, low] = KEYS_BYTES.to_be_bytes();
        let cdb = [0x5e, action, 0, 0, 0, 0, 0, high, low];
        let command = RawCommand::reading(&cdb, KEYS_BYTES.into());
        let data = self.perform_raw(command).await?;
        let &[a, b, c, d, ..] = data.first_chunk::<8>().ok_or(CommandError::Length)?;
        Ok((u32::from_be_bytes([a, b, c, d]), data.slice(8..)))
    }
}
