//! The commands of the admin queue: properties, features, keep-alives and event requests.

use std::ops::Range;
use std::time::Duration;

use hedgerow_env::Instant;

use super::Controller;
use crate::command::{Answer, Command, Status};
use crate::ending::Ending;
use crate::queue::QUEUE_ENTRIES_MAX;

/// The version of the base specification that controllers report: 1.4.
pub(super) const VERSION: u32 = 0x0001_0400;
/// CAP: the queue size, contiguous queues, a time-out of 7.5 s, and the NVM command set.
const CAPABILITIES: u64 = (QUEUE_ENTRIES_MAX as u64 - 1) | 1 << 16 | 15 << 24 | 1 << 37;

const PROPERTY_SET: u8 = 0x00;
const PROPERTY_GET: u8 = 0x04;

mod opcode {
    pub(super) const GET_LOG_PAGE: u8 = 0x02;
    pub(super) const IDENTIFY: u8 = 0x06;
    pub(super) const ABORT: u8 = 0x08;
    pub(super) const SET_FEATURES: u8 = 0x09;
    pub(super) const GET_FEATURES: u8 = 0x0a;
    pub(super) const EVENT_REQUEST: u8 = 0x0c;
    pub(super) const KEEP_ALIVE: u8 = 0x18;
}

mod property {
    pub(super) const CAPABILITIES: u32 = 0x00;
    pub(super) const VERSION: u32 = 0x08;
    pub(super) const CONFIGURATION: u32 = 0x14;
    pub(super) const STATUS: u32 = 0x1c;
}

mod feature {
    pub(super) const NUMBER_OF_QUEUES: u8 = 0x07;
    pub(super) const EVENT_CONFIGURATION: u8 = 0x0b;
    pub(super) const KEEP_ALIVE_TIMER: u8 = 0x0f;
    /// Arbitration, power management, temperature threshold, error recovery and write atomicity are
    /// mandatory. They mean nothing for a virtual disk, and always read as zero.
    pub(super) const FIXED: [u8; 5] = [0x01, 0x02, 0x04, 0x05, 0x0a];
}

/// What the driver does for an admin command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Answer(Answer),
    /// End all I/O, and answer with success.
    Stop(Ending),
    /// Answer with [`Controller::take_event`], once there is one.
    AwaitEvent,
    /// Fetch the disk's present shape, and answer with [`Controller::identify_namespace`].
    IdentifyNamespace,
    /// Answer with these bytes of the discovery log.
    ReadDiscoveryLog(Range<usize>),
}

impl Controller {
    /// Executes a command of the admin queue other than Connect.
    pub(crate) fn execute(&mut self, command: &Command, now: Instant) -> Result<Step, Status> {
        self.last_command = now;
        let answer = match (command.fabrics_type(), command.opcode()) {
            (Some(PROPERTY_GET), _) => self.get_property(command)?,
            (Some(PROPERTY_SET), _) => return self.set_property(command),
            (Some(_), _) => return Err(Status::INVALID_OPCODE),
            (None, opcode::KEEP_ALIVE) => Answer::default(),
            (None, _) if !self.is_ready() => return Err(Status::COMMAND_SEQUENCE_ERROR),
            (None, opcode::IDENTIFY) => return self.identify(command),
            (None, opcode::GET_LOG_PAGE) => return self.log_page(command),
            (None, opcode::GET_FEATURES) => self.get_feature(command)?,
            (None, opcode::SET_FEATURES) => self.set_feature(command)?,
            (None, opcode::EVENT_REQUEST) => {
                return self.events.request().map(|()| Step::AwaitEvent);
            }
            // Bit 0 says that the command was not aborted, which is always allowed.
            (None, opcode::ABORT) => Answer::result(1_u32),
            (None, _) => return Err(Status::INVALID_OPCODE),
        };
        Ok(Step::Answer(answer))
    }

    fn get_property(&self, command: &Command) -> Result<Answer, Status> {
        let shutdown_complete = u32::from(self.is_shut_down()) << 3;
        // Byte 40 is 1 for a property of eight bytes.
        match (command.dword(11), command.0[40] & 0b111) {
            (property::CAPABILITIES, 1) => Ok(Answer::result(CAPABILITIES)),
            (property::VERSION, 0) => Ok(Answer::result(VERSION)),
            (property::CONFIGURATION, 0) => Ok(Answer::result(self.configuration)),
            (property::STATUS, 0) => Ok(Answer::result(
                u32::from(self.is_ready()) | shutdown_complete,
            )),
            _ => Err(Status::INVALID_FIELD),
        }
    }

    fn set_property(&mut self, command: &Command) -> Result<Step, Status> {
        if (command.dword(11), command.0[40] & 0b111) != (property::CONFIGURATION, 0) {
            return Err(Status::INVALID_FIELD);
        }
        let was_ready = self.is_ready();
        self.configuration = command.dword(12);
        Ok(if self.is_shut_down() {
            Step::Stop(Ending::Shutdown)
        } else if was_ready && !self.is_ready() {
            Step::Stop(Ending::Reset)
        } else {
            Step::Answer(Answer::default())
        })
    }

    fn get_feature(&self, command: &Command) -> Result<Answer, Status> {
        let is_disk = self.namespace.is_some();
        let value = match command.0[40] {
            // The same count of submission and completion queues, less one.
            feature::NUMBER_OF_QUEUES if is_disk => u32::from(self.io_queues - 1) * 0x1_0001,
            feature::EVENT_CONFIGURATION => self.events.enabled,
            feature::KEEP_ALIVE_TIMER => {
                u32::try_from(self.keep_alive.as_millis()).unwrap_or(u32::MAX)
            }
            id if is_disk && feature::FIXED.contains(&id) => 0,
            _ => return Err(Status::INVALID_FIELD),
        };
        Ok(Answer::result(value))
    }

    fn set_feature(&mut self, command: &Command) -> Result<Answer, Status> {
        let (value, is_disk) = (command.dword(11), self.namespace.is_some());
        if command.dword(10) & 1 << 31 != 0 {
            return Err(Status::FEATURE_NOT_SAVEABLE);
        }
        match command.0[40] {
            feature::NUMBER_OF_QUEUES if is_disk => {
                if self.connected_queues != 0 {
                    return Err(Status::COMMAND_SEQUENCE_ERROR);
                }
                if command.u16_at(44) == u16::MAX || command.u16_at(46) == u16::MAX {
                    return Err(Status::INVALID_FIELD);
                }
                return self.get_feature(command);
            }
            feature::EVENT_CONFIGURATION => self.events.enabled = value,
            feature::KEEP_ALIVE_TIMER => self.keep_alive = Duration::from_millis(value.into()),
            id if is_disk && feature::FIXED.contains(&id) => {
                if value != 0 {
                    return Err(Status::FEATURE_NOT_CHANGEABLE);
                }
            }
            _ => return Err(Status::INVALID_FIELD),
        }
        Ok(Answer::default())
    }
}
