//! Hosts whose commands run to their end, at the portals of a disk that has several.

use hedgerow_ports::memory::MemoryPorts;

use super::*;

pub(super) const GOOD: &str = "good";
pub(super) const CONFLICT: &str = "conflict";
pub(super) const TEST_UNIT_READY: [u8; 6] = [0; 6];

/// One disk of 8 MiB behind two portals.
pub(super) struct Site {
    pub(super) ports: MemoryPorts,
    pub(super) disk: Arc<MemoryDisk>,
    pub(super) portals: [(Arc<MemoryCatalog>, Arc<Targets>); 2],
}

impl Site {
    pub(super) fn new() -> Self {
        let disk = Arc::new(MemoryDisk::new(Geometry::new(512, 16384)));
        let ports = MemoryPorts::new(disk.clone(), &["192.0.2.1:3260", "192.0.2.2:3260"]);
        let portals = [1, 2].map(|id| Self::start(&ports, id));
        Self {
            ports,
            disk,
            portals,
        }
    }

    fn start(ports: &MemoryPorts, id: u16) -> (Arc<MemoryCatalog>, Arc<Targets>) {
        let catalog = Arc::new(MemoryCatalog::default());
        catalog.export(TARGET, ports.port(id), [1; 16], None);
        (catalog.clone(), Arc::new(Targets::new(catalog)))
    }

    pub(super) fn restart(&mut self) {
        self.portals = [1, 2].map(|id| Self::start(&self.ports, id));
    }

    /// A connection to the port `id`.
    pub(super) fn talk(&self, id: usize) -> Talk {
        Talk::new((Arc::clone(&self.portals[id - 1].1), self.disk.clone()))
    }

    pub(super) fn host(&self, name: &str, id: usize) -> Talk {
        self.talk(id).into_host(name, TARGET)
    }
}

impl Talk {
    /// Logs in and takes the power-on unit attention.
    pub(super) fn into_host(mut self, name: &str, target: &str) -> Self {
        self.login(
            1,
            Some(3),
            &[("InitiatorName", name), ("TargetName", target)],
        );
        self.run();
        assert_eq!(self.test(), "6/2900");
        self
    }

    /// Does all that the session waits for, and returns its last answer in short.
    pub(super) fn run(&mut self) -> String {
        loop {
            let errands = self.session.take_errands();
            if errands.is_empty() && self.operations.is_empty() && self.settlements.is_empty() {
                break;
            }
            for errand in errands {
                let result = now(errand.job.run(&*errand.device, errand.tag));
                let mut effects = Vec::new();
                self.session
                    .complete(errand.operation, result, &mut effects);
                self.perform(effects);
            }
            while !self.operations.is_empty() {
                self.finish_operation();
            }
            for (ticket, settlement) in std::mem::take(&mut self.settlements) {
                let settled = now(settlement.wait());
                self.event(Event::Settled { ticket, settled });
            }
        }
        let log = std::mem::take(&mut self.log);
        let last = log.lines().last().unwrap_or_default();
        match last.split_once(" sense ") {
            Some((_, sense)) => sense[..6].to_owned(),
            None if last.contains("status 00") => GOOD.to_owned(),
            None if last.contains("status 18") => CONFLICT.to_owned(),
            None => last.to_owned(),
        }
    }

    pub(super) fn tell(&mut self, cdb: &[u8], data: &[u8]) -> String {
        self.cdb(1, cdb, u32::try_from(data.len()).unwrap(), data);
        self.run()
    }

    /// The data of a command that succeeds.
    #[track_caller]
    pub(super) fn ask(&mut self, cdb: &[u8]) -> Vec<u8> {
        self.received.clear();
        self.cdb(1, cdb, 4096, &[]);
        assert_eq!(self.run(), GOOD);
        self.received.clone()
    }

    pub(super) fn test(&mut self) -> String {
        self.tell(&TEST_UNIT_READY, &[])
    }

    pub(super) fn fill(&mut self, block: u8, byte: u8) -> String {
        self.tell(&[0x2a, 0, 0, 0, 0, block, 0, 0, 1, 0], &[byte; 512])
    }

    /// The first byte of a block.
    pub(super) fn peek(&mut self, block: u8) -> u8 {
        self.ask(&[0x28, 0, 0, 0, 0, block, 0, 0, 1, 0])[0]
    }

    /// PERSISTENT RESERVE OUT, of type write exclusive.
    pub(super) fn persist(&mut self, action: u8, keys: [u64; 2], flags: u8) -> String {
        let mut list = [keys[0], keys[1], 0].map(u64::to_be_bytes).concat();
        list[20] = flags;
        self.tell(&[0x5f, action, 1, 0, 0, 0, 0, 0, 24, 0], &list)
    }
}
