//! A failure on the console: its text and its story, cut to fit one screen.
//!
//! Invariant: with the lines around them they take at most [`LINES_MAX`] lines. The page and the tape
//! have the whole text.

use hedgerow_sim::story::Story;

/// Lines that a failed run prints at most.
const LINES_MAX: usize = 25;
/// The line that announces the second run, and that of a sweep's tape.
const EARLIER_LINES: usize = 2;
/// Lines of the failure's text that stand before a story.
const TEXT_LINES_MAX: usize = 4;
/// Longer lines are cut: they are dumps of a structure, and would wrap over the screen.
const LINE_CHARACTERS_MAX: usize = 240;

/// The lines for a failure's `text` and `story`, in a run that prints `others` more.
pub(crate) fn failure_lines(text: &str, story: &Story, others: usize) -> Vec<String> {
    let room = LINES_MAX.saturating_sub(others + EARLIER_LINES);
    let mut lines = match story.is_complete() {
        true => Vec::from_iter(text.lines().next().map(cut)),
        false if story.is_empty() => first_lines(text, room),
        false => first_lines(text, TEXT_LINES_MAX),
    };
    let story = story.lines(room.saturating_sub(lines.len()));
    lines.extend(story.iter().map(|line| cut(line)));
    lines
}

/// At most `count` lines of `text`; the last says how many are left out.
fn first_lines(text: &str, count: usize) -> Vec<String> {
    let mut lines = Vec::from_iter(text.lines().map(cut));
    let shown = count.saturating_sub(1).max(1);
    if lines.len() > shown + 1 {
        let more = lines.drain(shown..).count();
        lines.push(format!(
            "  ({more} more lines are in the timeline and the tape)"
        ));
    }
    lines
}

/// The first line of `text`, as far as it fits.
pub(crate) fn cut(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    match line.char_indices().nth(LINE_CHARACTERS_MAX) {
        Some((end, _)) => format!("{} ...", &line[..end]),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_failure_is_cut_to_the_screen_and_says_so() {
        let text = format!("blobs: {}{}", "é".repeat(1_000), "\n  a blob".repeat(100));
        for others in [4, 10] {
            let lines = failure_lines(&text, &Story::default(), others);
            assert_eq!(lines.len() + others + EARLIER_LINES, LINES_MAX);
            assert!(lines[0].starts_with("blobs: é") && lines[0].ends_with("é ..."));
            assert_eq!(lines[0].chars().count(), LINE_CHARACTERS_MAX + 4);
            let more = 101 - (lines.len() - 1);
            assert!(lines[lines.len() - 1].contains(&format!("({more} more lines")));
        }
        let lines = failure_lines("copies: lost\n  there", &Story::default(), 4);
        assert_eq!(lines, ["copies: lost", "  there"]);
    }
}
