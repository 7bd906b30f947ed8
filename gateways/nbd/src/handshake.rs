//! [`Handshake`]: the fixed newstyle negotiation of one connection, as a pure state machine.
//!
//! An option that cannot be served gets an error reply and the negotiation goes on. Only a message
//! that cannot be framed, or a refused `NBD_OPT_EXPORT_NAME`, ends the connection.
//! Does not: look up disks; it tells the driver what to ask of the catalog.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_ports::{DiskInfo, Geometry, OpenError};

use crate::ending::Ending;
use crate::transmission::Export;
use crate::wire::{
    self, BASE_ALLOCATION, BASE_ALLOCATION_ID, PAYLOAD_BYTES_MAX, STRING_BYTES_MAX, export_flag,
    handshake_flag, info, magic, option, option_reply, reply, take_counted,
};

/// The most data of one option: room for a name and 14 queries of the greatest length.
const OPTION_BYTES_MAX: u32 = 64 << 10;
/// How much of a client's export name is repeated in messages; disk names are no longer.
const SHOWN_NAME_CHARS_MAX: usize = 128;
/// Padding after the reply to `NBD_OPT_EXPORT_NAME`, unless the client waives it.
const PADDING_BYTES: usize = 124;

/// What has been negotiated so far.
#[derive(Debug)]
pub(crate) struct Handshake {
    no_zeroes: bool,
    structured: bool,
    /// The export for which `base:allocation` was selected.
    allocation_of: Option<Bytes>,
    pub(crate) tls: TlsState,
}

/// Whether a connection has TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TlsState {
    /// The node has no certificate.
    Unavailable,
    Offered,
    Started,
}

/// What the driver does about an option.
#[derive(Debug)]
pub(crate) enum Action {
    /// Send this and read the next option.
    Reply(Vec<Bytes>),
    /// Send this and close.
    Abort(Bytes),
    /// Send this and run the TLS handshake.
    StartTls(Bytes),
    /// List the disks, for [`Handshake::listed`].
    List,
    /// Look the disk up, for [`Handshake::describe`] or [`Choice::refuse`].
    Describe(Choice),
    /// Open the disk, for [`Handshake::accept`] or [`Choice::refuse`].
    Open(Choice),
}

/// An option that names an export.
#[derive(Debug)]
pub(crate) struct Choice {
    option: u32,
    pub(crate) name: String,
    pub(crate) wants_description: bool,
}

impl Handshake {
    /// Begins with the client's flags. Unknown flags end the connection ("Client flags").
    pub(crate) fn new(mut client_flags: &[u8]) -> Result<Self, Ending> {
        let flags = client_flags.get_u32();
        let known = handshake_flag::FIXED_NEWSTYLE | handshake_flag::NO_ZEROES;
        if flags & !u32::from(known) != 0 {
            return Err(Ending::Malformed(format!("client flags {flags:#x}")));
        }
        Ok(Self {
            no_zeroes: flags & u32::from(handshake_flag::NO_ZEROES) != 0,
            structured: false,
            allocation_of: None,
            tls: TlsState::Unavailable,
        })
    }

    /// The option and the length of its data.
    pub(crate) fn header(mut header: &[u8]) -> Result<(u32, usize), Ending> {
        if header.get_u64() != magic::OPTION {
            return Err(Ending::Malformed("bad option magic".into()));
        }
        let (option, length) = (header.get_u32(), header.get_u32());
        if length > OPTION_BYTES_MAX {
            let text = format!("an option of {length} bytes; the limit is {OPTION_BYTES_MAX}");
            return Err(Ending::Malformed(text));
        }
        Ok((option, wire::index(length)))
    }

    pub(crate) fn option(&mut self, option: u32, data: Bytes) -> Action {
        let error =
            |kind, text: &str| Action::Reply(vec![option_reply(option, kind, &[text.as_bytes()])]);
        let malformed = || error(reply::ERR_INVALID, "malformed option data");
        match option {
            option::EXPORT_NAME => Action::Open(Choice::new(option, &data, false)),
            option::ABORT => Action::Abort(ack(option)),
            option::LIST | option::STRUCTURED_REPLY if !data.is_empty() => malformed(),
            option::LIST => Action::List,
            option::STRUCTURED_REPLY => {
                self.structured = true;
                Action::Reply(vec![ack(option)])
            }
            option::INFO => Choice::decode(option, data).map_or_else(malformed, Action::Describe),
            option::GO => Choice::decode(option, data).map_or_else(malformed, Action::Open),
            option::SET_META_CONTEXT if !self.structured => {
                error(reply::ERR_INVALID, "negotiate structured replies first")
            }
            option::LIST_META_CONTEXT | option::SET_META_CONTEXT => {
                let replies = self.meta_context(option, data);
                replies.map_or_else(malformed, Action::Reply)
            }
            option::STARTTLS => match self.tls {
                TlsState::Unavailable => {
                    error(reply::ERR_UNSUP, "this server does not support TLS")
                }
                TlsState::Started => error(reply::ERR_INVALID, "TLS has been started already"),
                TlsState::Offered if !data.is_empty() => malformed(),
                TlsState::Offered => {
                    // Anybody may have sent the earlier options ("TLS support").
                    self.structured &= active(Mutant::NbdOptionOutlivesTls);
                    self.allocation_of = None;
                    self.tls = TlsState::Started;
                    Action::StartTls(ack(option))
                }
            },
            _ => error(reply::ERR_UNSUP, "unknown option"),
        }
    }

    /// Every export has the same one context, so the name is not looked up ("Metadata querying").
    fn meta_context(&mut self, option: u32, mut data: Bytes) -> Option<Vec<Bytes>> {
        let selects = option == option::SET_META_CONTEXT;
        if selects {
            // Even a failed selection replaces the previous one.
            self.allocation_of = None;
        }
        let name = take_counted(&mut data)?;
        let queries = data.try_get_u32().ok()?;
        let mut matches = queries == 0 && !selects;
        for _ in 0..queries {
            let query = take_counted(&mut data)?;
            matches |= query == BASE_ALLOCATION || (!selects && query == "base:");
        }
        if !data.is_empty() {
            return None;
        }
        if !matches {
            return Some(vec![ack(option)]);
        }
        let id = if selects { BASE_ALLOCATION_ID } else { 0 };
        if selects {
            self.allocation_of = Some(name);
        }
        let context = [&id.to_be_bytes(), BASE_ALLOCATION];
        let context = option_reply(option, reply::META_CONTEXT, &context);
        Some(vec![context, ack(option)])
    }

    /// The reply to `NBD_OPT_LIST`.
    pub(crate) fn listed(disks: Result<Vec<DiskInfo>, OpenError>) -> Vec<Bytes> {
        let entry = |disk: &DiskInfo| {
            let name = wire::counted(disk.name.as_bytes());
            let description = displayable(&disk.description);
            option_reply(
                option::LIST,
                reply::SERVER,
                &[&name, description.as_bytes()],
            )
        };
        match disks {
            Ok(disks) => disks.iter().map(entry).chain([ack(option::LIST)]).collect(),
            Err(error) => {
                let text = error.to_string();
                vec![option_reply(
                    option::LIST,
                    reply::ERR_UNKNOWN,
                    &[text.as_bytes()],
                )]
            }
        }
    }

    /// The reply to `NBD_OPT_INFO` and `NBD_OPT_GO`.
    pub(crate) fn describe(&self, choice: &Choice, disk: &DiskInfo) -> Vec<Bytes> {
        let item = |kind: u16, data: &[u8]| {
            option_reply(choice.option, reply::INFO, &[&kind.to_be_bytes(), data])
        };
        // The minimum is one byte whatever the disk's block size: see `steps`.
        let sizes = [1, disk.geometry.optimal_io_bytes, PAYLOAD_BYTES_MAX];
        let mut replies = vec![
            item(info::EXPORT, &self.size_and_flags(disk.geometry)),
            item(info::NAME, disk.name.as_bytes()),
            item(info::BLOCK_SIZE, &sizes.map(u32::to_be_bytes).concat()),
        ];
        if choice.wants_description && !disk.description.is_empty() {
            let description = displayable(&disk.description);
            replies.push(item(info::DESCRIPTION, description.as_bytes()));
        }
        replies.push(ack(choice.option));
        replies
    }

    /// Ends the negotiation: the last reply, and the terms of the transmission phase.
    pub(crate) fn accept(&self, choice: &Choice, disk: &DiskInfo) -> (Vec<Bytes>, Export) {
        let replies = if choice.option == option::EXPORT_NAME {
            let mut out = self.size_and_flags(disk.geometry);
            out.put_bytes(0, if self.no_zeroes { 0 } else { PADDING_BYTES });
            vec![out.freeze()]
        } else {
            self.describe(choice, disk)
        };
        let export = Export {
            geometry: disk.geometry,
            structured: self.structured,
            allocation: self.allocation_of.as_deref() == Some(choice.name.as_bytes()),
        };
        (replies, export)
    }

    fn size_and_flags(&self, geometry: Geometry) -> BytesMut {
        let mut flags = export_flag::HAS_FLAGS
            | export_flag::SEND_FLUSH
            | export_flag::SEND_FUA
            | export_flag::CAN_MULTI_CONN;
        flags |= match geometry.read_only {
            true => export_flag::READ_ONLY,
            false => {
                export_flag::SEND_TRIM
                    | export_flag::SEND_WRITE_ZEROES
                    | export_flag::SEND_FAST_ZERO
            }
        };
        if self.structured {
            flags |= export_flag::SEND_DF;
        }
        let mut out = BytesMut::new();
        out.put_u64(crate::transmission::size_bytes(geometry));
        out.put_u16(flags);
        out
    }
}

impl Choice {
    fn new(option: u32, name: &[u8], wants_description: bool) -> Self {
        Self {
            option,
            name: String::from_utf8_lossy(name).into_owned(),
            wants_description,
        }
    }

    fn decode(option: u32, mut data: Bytes) -> Option<Self> {
        let name = take_counted(&mut data)?;
        let requests = usize::from(data.try_get_u16().ok()?);
        let wants_description = data
            .chunks(2)
            .any(|kind| kind == info::DESCRIPTION.to_be_bytes());
        (data.len() == 2 * requests).then(|| Self::new(option, &name, wants_description))
    }

    /// The type of the error reply, and why the export is refused, safe for logs and terminals.
    pub(crate) fn refusal(&self, error: &OpenError, tls: TlsState) -> (u32, String) {
        let name: String = self.name.chars().take(SHOWN_NAME_CHARS_MAX).collect();
        match error {
            OpenError::NotFound if name.is_empty() => {
                let text = "there is no default export: name a disk, as in nbd://HOST/DISK";
                (reply::ERR_UNKNOWN, text.into())
            }
            // "SELECTIVETLS mode" demands it for a disk that needs TLS, and allows it for an
            // unknown name. One answer for both reveals no name.
            OpenError::NotFound if tls == TlsState::Offered => {
                let text = format!("{name:?}: {error} without TLS: check the name, or use nbds://");
                (reply::ERR_TLS_REQD, text)
            }
            OpenError::NotFound | OpenError::Unavailable | OpenError::Key(_) => {
                (reply::ERR_UNKNOWN, format!("{name:?}: {error}"))
            }
            OpenError::NotAdmitted => (reply::ERR_POLICY, format!("{name:?}: {error}")),
        }
    }

    /// The error reply. `NBD_OPT_EXPORT_NAME` has none, so it ends the connection.
    pub(crate) fn refuse(&self, error: &OpenError, tls: TlsState) -> Result<Vec<Bytes>, Ending> {
        let (kind, text) = self.refusal(error, tls);
        if self.option == option::EXPORT_NAME {
            return Err(Ending::Refused(text));
        }
        Ok(vec![option_reply(self.option, kind, &[text.as_bytes()])])
    }
}

fn ack(option: u32) -> Bytes {
    option_reply(option, reply::ACK, &[])
}

/// Text that clients print as it is: no control characters, and within the protocol's limit.
pub(crate) fn displayable(text: &str) -> String {
    let mut text = text.replace(char::is_control, " ");
    text.truncate(text.floor_char_boundary(STRING_BYTES_MAX));
    text
}
