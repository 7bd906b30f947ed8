//! What a process has used, as Linux counts it.

use anyhow::Context as _;

/// Linux counts processor time in these units for programs, whatever its own tick is.
const TICKS_PER_SECOND: f64 = 100.0;

/// The counts of user and system time in `stat`: the process's own, and with its ended children.
const OWN_FIELDS: usize = 2;
const ALL_FIELDS: usize = 4;

/// A reading of `/proc/PID`.
pub(crate) struct Usage {
    cpu_ticks: u64,
    /// How often its threads have gone to sleep.
    pub(crate) sleeps: u64,
    pub(crate) memory_bytes: u64,
}

impl Usage {
    pub(crate) fn of(pid: u32) -> anyhow::Result<Usage> {
        let read = |name: &str| {
            let path = format!("/proc/{pid}/{name}");
            std::fs::read_to_string(&path).context(path)
        };
        let cpu_ticks = cpu_ticks(&read("stat")?, OWN_FIELDS).context("/proc/PID/stat")?;
        let memory_bytes = resident_bytes(&read("status")?).context("/proc/PID/status")?;
        Ok(Usage {
            cpu_ticks,
            sleeps: sleeps(pid)?,
            memory_bytes,
        })
    }

    /// Seconds of processor time since `earlier`, of all threads.
    pub(crate) fn since(&self, earlier: &Usage) -> f64 {
        (self.cpu_ticks - earlier.cpu_ticks) as f64 / TICKS_PER_SECOND
    }
}

/// What a process has read from files and pipes.
pub(crate) fn bytes_read(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/io");
    let text = std::fs::read_to_string(&path).context(path.clone())?;
    let count = text.lines().find_map(|line| line.strip_prefix("rchar: "));
    Ok(count.context(path)?.parse()?)
}

/// The bytes that have passed loopback in the network namespace of this thread.
pub(crate) fn loopback_bytes() -> anyhow::Result<u64> {
    let table = std::fs::read_to_string("/proc/thread-self/net/dev")?;
    let row = table.lines().find_map(|row| row.trim().strip_prefix("lo:"));
    let received = row.and_then(|row| row.split_whitespace().next());
    Ok(received.context("no loopback")?.parse()?)
}

/// The CPU time of this process and of the descendants that have been waited for.
pub(crate) fn own_cpu_seconds() -> anyhow::Result<f64> {
    let ticks = cpu_ticks(&std::fs::read_to_string("/proc/self/stat")?, ALL_FIELDS);
    Ok(ticks.context("/proc/self/stat")? as f64 / TICKS_PER_SECOND)
}

/// The sum of `count` fields from the 14th; the second is a name that may hold spaces and brackets.
fn cpu_ticks(stat: &str, count: usize) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let fields = rest.split_whitespace().skip(11).take(count);
    fields.map(|field| field.parse::<u64>().ok()).sum()
}

/// The voluntary context switches of the threads that the process has now.
fn sleeps(pid: u32) -> anyhow::Result<u64> {
    let of_thread = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        let mut lines = status.lines();
        let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        count.trim().parse::<u64>().ok()
    };
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    Ok(threads.filter_map(of_thread).sum())
}

/// `VmRSS:     1234 kB`.
fn resident_bytes(status: &str) -> Option<u64> {
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_counted_from_the_last_bracket() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 31 11 5 3 20 0 1 0 5 9 8";
        assert_eq!(cpu_ticks(stat, OWN_FIELDS), Some(42));
        assert_eq!(cpu_ticks(stat, ALL_FIELDS), Some(50));
    }

    #[test]
    fn this_process_uses_something() {
        let usage = Usage::of(std::process::id()).unwrap();
        assert!(usage.memory_bytes > 4096);
        assert_eq!(resident_bytes("VmRSS:\t  12 kB\n"), Some(12 << 10));
    }
}
