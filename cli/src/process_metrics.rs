//! The standard `process_*` metrics of Prometheus's client libraries, read from `/proc`.
//!
//! Invariant: a figure that cannot be read is left out.

use std::fs;

use hedgerow_admin::Exposition;

/// Linux reports times in these ticks on every architecture that Hedgerow runs on (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// This process's metrics, to be appended to [`hedgerow_node::Node::metrics_text`].
pub(crate) fn text() -> String {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let files = [
        "/proc/self/stat",
        "/proc/self/status",
        "/proc/self/limits",
        "/proc/stat",
    ];
    let mut page = figures(files.map(read));
    if let Ok(descriptors) = fs::read_dir("/proc/self/fd") {
        // One of them is the directory that is being read.
        let open = descriptors.count().saturating_sub(1);
        page.gauge("process_open_fds", "Open file descriptors.", &[], open);
    }
    page.to_string()
}

fn figures([stat, status, limits, system]: [String; 4]) -> Exposition {
    // Numbered as in proc(5). The second is the program's name, which may contain anything.
    let field = |number: usize| -> Option<f64> {
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        fields.nth(number - 3)?.parse().ok()
    };
    let mut page = Exposition::default();
    if let Some((user, kernel)) = field(14).zip(field(15)) {
        let (help, seconds) = (
            "User and system CPU time.",
            (user + kernel) / TICKS_PER_SECOND,
        );
        page.counter("process_cpu_seconds_total", help, &[], seconds);
    }
    let mut gauge = |name, help, value: Option<f64>| {
        if let Some(value) = value {
            page.gauge(name, help, &[], value);
        }
    };
    let resident = number_after(&status, "VmRSS:").map(|kib| kib * 1024.0);
    gauge(
        "process_resident_memory_bytes",
        "Resident memory.",
        resident,
    );
    gauge("process_virtual_memory_bytes", "Virtual memory.", field(23));
    gauge("process_threads", "Threads.", field(20));
    let limit = number_after(&limits, "Max open files");
    gauge(
        "process_max_fds",
        "The limit on open file descriptors.",
        limit,
    );
    let started = number_after(&system, "btime").zip(field(22));
    let started = started.map(|(boot, ticks)| boot + ticks / TICKS_PER_SECOND);
    gauge(
        "process_start_time_seconds",
        "When the process started, in Unix time.",
        started,
    );
    page
}

/// The first number on the line that begins with `label`.
fn number_after(text: &str, label: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_past_any_program_name_and_unknown_ones_are_left_out() {
        let stat = "7 (a) b) S 1 7 7 0 -1 0 0 0 0 0 150 100 0 0 20 0 9 0 250 4096 3";
        let files = [
            stat,
            "VmRSS:\t 2 kB",
            "Max open files unlimited",
            "cpu 1\nbtime 1000",
        ];
        let text = figures(files.map(Into::into)).to_string();
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            "process_cpu_seconds_total 2.5",
            "process_resident_memory_bytes 2048",
            "process_start_time_seconds 1002.5",
            "process_threads 9",
            "process_virtual_memory_bytes 4096",
        ];
        assert_eq!(samples, expected);
    }
}
