//! The table of crates, and the listing of the lines that never ran.

use std::collections::BTreeMap;

use super::excuses::{self, Excuses};
use super::lines::{File, functions};

/// Each crate's figure, and the functions of the data paths that never ran and have no excuse.
pub(super) fn summary(files: &[File], excuses: &Excuses) -> String {
    let mut crates: BTreeMap<&str, Count> = BTreeMap::new();
    let (mut all, mut data) = (Count::default(), Count::default());
    let mut unexcused = String::new();
    for file in files {
        crates.entry(file.crate_folder()).or_default().add(file);
        all.add(file);
        if !excuses.is_data_path(&file.path) {
            continue;
        }
        data.add(file);
        let names: Vec<&str> = (functions(&file.source).iter())
            .filter(|it| file.is_never_called(it) && excuses.reason(&file.path, it.name).is_none())
            .map(|it| it.name)
            .collect();
        if !names.is_empty() {
            unexcused += &format!("{} {}\n", file.path, names.join(" "));
        }
    }
    let mut text = format!(
        "{:<20} {:>7} {:>9} {:>7}\n",
        "crate", "lines", "never ran", "ran"
    );
    for (name, count) in crates
        .into_iter()
        .chain([("all", all), ("data paths", data)])
    {
        text += &count.row(name);
    }
    if unexcused.is_empty() {
        return text + "\nEvery function of the data paths has run, or has an excuse.\n";
    }
    let path = excuses::PATH;
    text + &format!(
        "\nThese functions of the data paths never ran. Reach them, delete them, or give a reason in \
         {path}:\n{unexcused}"
    )
}

/// Lines with code.
#[derive(Debug, Default, Clone, Copy)]
struct Count {
    lines: usize,
    run: usize,
}

impl Count {
    fn add(&mut self, file: &File) {
        self.lines += file.has_run.len();
        self.run += file.has_run.values().filter(|has_run| **has_run).count();
    }

    fn row(self, name: &str) -> String {
        let Self { lines, run } = self;
        let percent = run * 100 / lines.max(1);
        format!("{name:<20} {lines:>7} {:>9} {percent:>5} %\n", lines - run)
    }
}

/// Every line that never ran, below the name of its function. A function that was never called is
/// only named.
pub(super) fn listing(files: &[File], excuses: &Excuses) -> String {
    let mut text = String::new();
    for file in files {
        let source: Vec<&str> = file.source.lines().collect();
        let mut functions = functions(&file.source).into_iter().peekable();
        let mut named = None;
        for (&number, _) in file.has_run.iter().filter(|(_, has_run)| !**has_run) {
            while functions.next_if(|it| *it.lines.end() < number).is_some() {}
            let function = functions.peek().filter(|it| it.lines.contains(&number));
            let is_never_called = function.is_some_and(|it| file.is_never_called(it));
            let (first, name) = function.map_or((1, "-"), |it| (*it.lines.start(), it.name));
            if named.replace(first) != Some(first) {
                text += &format!("{}:{first} {name}", file.path);
                if is_never_called {
                    text += ": never called";
                }
                if let Some(reason) = excuses.reason(&file.path, name) {
                    text += &format!(" (excused: {reason})");
                }
                text.push('\n');
            }
            if !is_never_called {
                let line = source.get(number - 1).copied().unwrap_or_default();
                text += &format!("{number:>8} {line}\n");
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::lines::tests::sample;
    use super::*;

    fn excusing(code: &str) -> Excuses {
        let text = format!(
            "data_paths = ['core/store']\n[excuse.rare]\nreason = 'Rare.'\ncode = '{code}'\n"
        );
        Excuses::parse(&text).unwrap()
    }

    #[test]
    fn the_listing_has_each_line_that_never_ran() {
        let text = listing(&[sample()], &excusing("core/store/src/blob.rs free"));
        let expected = "core/store/src/blob.rs:8 write\n      12         return false;\n\
                        core/store/src/blob.rs:16 free: never called (excused: Rare.)\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn only_its_own_excuse_keeps_a_function_out_of_the_summary() {
        for (code, is_named) in [
            ("core/store/src/blob.rs free", false),
            ("core/store/src", false),
            ("core/store/src/blob.rs write", true),
            ("core/store/src/bl", true),
        ] {
            let text = summary(&[sample()], &excusing(code));
            assert_eq!(text.ends_with("blob.rs free\n"), is_named, "{code}: {text}");
            assert!(
                text.contains("core/store                 6         3    50 %"),
                "{text}"
            );
        }
    }
}
