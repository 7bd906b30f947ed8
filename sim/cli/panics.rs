//! Where a run panicked. What a thread leaves behind is its panic's message alone; whoever is to find the cause
//! needs the place in the code.

use std::sync::Mutex;

use hedgerow_sim::run::Report;

/// The oracle whose text is a panic's message.
const ORACLE: &str = "panic";

static LAST: Mutex<Option<String>> = Mutex::new(None);

/// Notes the places of panics from now on.
pub(crate) fn note() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let place = panic.location().map(|place| short(&place.to_string()));
        if let Ok(mut last) = LAST.lock() {
            *last = place;
        }
        usual(panic);
    }));
}

/// A run's report, with the place of the panic that ended it.
pub(crate) fn located(run: impl FnOnce() -> Report) -> Report {
    let take = || LAST.lock().ok().and_then(|mut last| last.take());
    take();
    let mut report = run();
    if let (Err(failure), Some(place)) = (&mut report.verdict, take())
        && failure.oracle == ORACLE
    {
        failure.text.push_str(&format!("\nat {place}"));
    }
    report
}

/// A library's file by its package, and not by where this machine keeps it.
fn short(place: &str) -> String {
    let package = place.split_once("/registry/src/");
    let package = package.and_then(|(_, rest)| rest.split_once('/'));
    package.map_or(place, |(_, rest)| rest).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_the_same_on_every_machine() {
        let own = "core/pages/src/shard.rs:20:5";
        assert_eq!(short(own), own);
        let library = "/home/a/.cargo/registry/src/index-1949/openraft-0.9.1/src/lib.rs:7:1";
        assert_eq!(short(library), "openraft-0.9.1/src/lib.rs:7:1");
    }
}
