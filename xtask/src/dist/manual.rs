//! Manual pages in roff, made from what a program prints for `--help`.
//!
//! A program has a page, and so has each of its commands, with the commands below it as sections.

/// clap indents a list's terms less than this, and their further lines more.
const CONTINUATION_COLUMNS: usize = 8;

/// Returns the help of the command that these words name.
type Help<'a> = &'a dyn Fn(&[&str]) -> anyhow::Result<String>;

/// (title, page) of `program` and of its commands.
pub(super) fn pages(
    program: &str,
    version: &str,
    help: Help<'_>,
) -> anyhow::Result<Vec<(String, String)>> {
    let opening = |title: &str, text: &str| {
        let summary = escaped(text.lines().next().unwrap_or_default());
        let name = escaped(title);
        format!(
            ".TH {} 1 \"\" \"Hedgerow {version}\"\n.ad l\n.nh\n.SH NAME\n{name} \\- {summary}\n",
            title.to_uppercase()
        )
    };
    let text = help(&[])?;
    let mut top = opening(program, &text) + ".SH DESCRIPTION\n" + &body(&text) + ".SH SEE ALSO\n";
    let mut pages = Vec::new();
    for command in commands(&text) {
        let title = format!("{program}-{command}");
        let mut page = opening(&title, &help(&[command])?);
        sections(program, &[command], help, &mut page)?;
        page += &format!(".SH SEE ALSO\n.BR {} (1)\n", escaped(program));
        top += &format!(".BR {} (1),\n", escaped(&title));
        pages.push((title, page));
    }
    top += "and the manual in share/doc/hedgerow.\n";
    pages.push((program.to_owned(), top));
    Ok(pages)
}

fn sections(
    program: &str,
    words: &[&str],
    help: Help<'_>,
    page: &mut String,
) -> anyhow::Result<()> {
    let text = help(words)?;
    let heading = escaped(&format!("{program} {}", words.join(" ")));
    *page += &format!(".SH {heading}\n{}", body(&text));
    for command in commands(&text) {
        sections(program, &[words, &[command]].concat(), help, page)?;
    }
    Ok(())
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn commands(help: &str) -> impl Iterator<Item = &str> {
    let list = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    list.take_while(|line| !line.is_empty())
        .filter(|line| indentation(line) < CONTINUATION_COLUMNS)
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
}

fn body(help: &str) -> String {
    let mut roff = String::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = escaped(line.trim());
        roff += &match (indentation(line), text.strip_suffix(':')) {
            (0, Some(heading)) => format!(".SS {heading}\n"),
            (0, None) => format!(".PP\n{text}\n"),
            (1..CONTINUATION_COLUMNS, _) => match text.split_once("  ") {
                Some((term, meaning)) => format!(".TP\n\\fB{term}\\fR\n\\&{}\n", meaning.trim()),
                None => format!(".TP\n\\fB{text}\\fR\n"),
            },
            _ => format!("{text}\n"),
        };
    }
    roff
}

/// Text that roff reads as neither a request nor an escape, and whose dashes can be pasted.
fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    let text = text.replace('\'', "\\(aq").replace('`', "\\(ga");
    match text.starts_with('.') {
        true => format!("\\&{text}"),
        false => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_a_page_with_the_commands_below_it() {
        let help = |words: &[&str]| {
            Ok(String::from(match words {
                [] => "A store\n\nCommands:\n  disk  Disks\n  help  Help\n",
                ["disk"] => "Disks\n\nCommands:\n  list  Lists\n",
                ["disk", "list"] => {
                    ".x \\n\n\nOptions:\n  -a  All\n      --long\n          'More'\n"
                }
                other => panic!("{other:?}"),
            }))
        };
        let pages = pages("store", "1.0", &help).unwrap();
        let titles: Vec<&str> = pages.iter().map(|(title, _)| title.as_str()).collect();
        assert_eq!(titles, ["store-disk", "store"]);
        let wanted = ".SH store disk list\n.PP\n\\&.x \\en\n.SS Options\n\
                      .TP\n\\fB\\-a\\fR\n\\&All\n.TP\n\\fB\\-\\-long\\fR\n\\(aqMore\\(aq\n";
        assert!(pages[0].1.contains(wanted), "{}", pages[0].1);
    }
}
