//! A failure on the console: its text and its story, fitted to one screen.
//!
//! Invariants: with the lines around them they take at most [`LINES_MAX`] lines; a long line is
//! wrapped, and lines that are left out are counted. The page and the tape have the whole text.

use hedgerow_sim::story::Story;

/// Lines that a failed run prints at most.
const LINES_MAX: usize = 25;
/// The line that announces the second run, and that of a sweep's tape.
const EARLIER_LINES: usize = 2;
/// Lines of the failure's text that stand before a story.
const TEXT_LINES_MAX: usize = 7;
/// Longer lines are wrapped, so that they count against the screen.
const LINE_CHARACTERS_MAX: usize = 240;
/// What the rest of a wrapped line begins with.
const INDENT: &str = "              ";

/// The lines for a failure's `text` and `story`, in a run that prints `others` more.
pub(crate) fn failure_lines(text: &str, story: &Story, others: usize) -> Vec<String> {
    let room = LINES_MAX.saturating_sub(others + EARLIER_LINES);
    let mut lines = match story.is_complete() {
        true => first_lines(text.lines().next().unwrap_or_default(), TEXT_LINES_MAX),
        false if story.is_empty() => first_lines(text, room),
        false => first_lines(text, TEXT_LINES_MAX),
    };
    let room = room.saturating_sub(lines.len());
    let with = |count| Vec::from_iter(story.lines(count).iter().flat_map(|line| wrapped(line)));
    let fitting = (0..=room).rev().map(with).find(|told| told.len() <= room);
    lines.extend(fitting.unwrap_or_default());
    lines
}

/// `line` in parts that fit, broken between words where it has some.
fn wrapped(mut line: &str) -> Vec<String> {
    let (mut parts, mut indent) = (Vec::new(), "");
    while let Some((end, _)) = line.char_indices().nth(LINE_CHARACTERS_MAX - indent.len()) {
        let space = line[..end].rfind(' ').filter(|at| *at > end / 2);
        parts.push(format!("{indent}{}", &line[..space.unwrap_or(end)]));
        (line, indent) = (&line[space.map_or(end, |at| at + 1)..], INDENT);
    }
    parts.push(format!("{indent}{line}"));
    parts
}

/// The story in what a failed run has printed: its title, and one entry for each step.
pub(crate) fn story_in(output: &str) -> Vec<String> {
    let is_step = |line: &str| {
        let time = line.split_once(" s  ").map(|(time, _)| time.trim_start());
        time.is_some_and(|time| time.parse::<f64>().is_ok())
    };
    let output = output.replace(&format!("\n{INDENT}"), " ");
    let lines = Vec::from_iter(output.lines());
    let Some(first) = lines.iter().position(|line| is_step(line)) else {
        return Vec::new();
    };
    let steps = lines[first..].iter().take_while(|line| is_step(line));
    let story = lines[..first].last().into_iter().chain(steps);
    story.map(|line| line.trim_start().to_owned()).collect()
}

/// At most `count` lines of `text`; the last says how many are left out.
fn first_lines(text: &str, count: usize) -> Vec<String> {
    let mut lines = Vec::from_iter(text.lines().flat_map(wrapped));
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
    fn the_story_is_found_in_the_output_with_its_long_steps_whole() {
        let step = format!("3.5000 s  #1 logged{}", " a word".repeat(50));
        let lines = wrapped(&format!("    {step}"));
        assert_eq!(lines.len(), 2);
        let output = format!(
            "copies: lost\nWhat happened:\n{}\ncommit abc",
            lines.join("\n")
        );
        assert_eq!(story_in(&output), ["What happened:", step.as_str()]);
        assert!(story_in("copies: lost\ncommit abc").is_empty());
    }

    #[test]
    fn a_long_failure_is_wrapped_and_says_what_the_screen_leaves_out() {
        let text = format!("blobs: {}{}", "é".repeat(1_000), "\n  a blob".repeat(100));
        for others in [4, 10] {
            let lines = failure_lines(&text, &Story::default(), others);
            assert_eq!(lines.len() + others + EARLIER_LINES, LINES_MAX);
            assert_eq!(lines.concat().matches('é').count(), 1_000);
            assert_eq!(lines[0].chars().count(), LINE_CHARACTERS_MAX);
            let more = 105 - (lines.len() - 1);
            assert!(lines[lines.len() - 1].contains(&format!("({more} more lines")));
        }
        let lines = failure_lines("copies: lost\n  there", &Story::default(), 4);
        assert_eq!(lines, ["copies: lost", "  there"]);
    }
}
