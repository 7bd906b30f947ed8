//! A table, for the terminal, Markdown and HTML.

use quick_xml::escape::escape;

/// Columns of labels, followed by columns of figures.
pub(super) struct Table {
    pub(super) title: String,
    pub(super) headings: Vec<&'static str>,
    /// How many columns are labels.
    pub(super) labels: usize,
    pub(super) rows: Vec<Vec<String>>,
}

impl Table {
    /// `labels` and `figures` are the headings.
    pub(super) fn new(title: &str, labels: &[&'static str], figures: &[&'static str]) -> Table {
        Table {
            title: title.to_owned(),
            headings: [labels, figures].concat(),
            labels: labels.len(),
            rows: Vec::new(),
        }
    }

    /// The headings, and then each row.
    fn lines(&self) -> impl Iterator<Item = Vec<&str>> {
        let rows = self.rows.iter();
        let rows = rows.map(|row| row.iter().map(String::as_str).collect());
        std::iter::once(self.headings.clone()).chain(rows)
    }

    pub(super) fn text(&self) -> String {
        let width = |column: usize| self.lines().map(|line| line[column].chars().count()).max();
        let widths: Vec<usize> = (0..self.headings.len()).filter_map(width).collect();
        let mut text = format!("{}\n", self.title);
        for line in self.lines() {
            for (column, (cell, &width)) in line.iter().zip(&widths).enumerate() {
                text += &match column < self.labels {
                    true => format!("  {cell:<width$}"),
                    false => format!("  {cell:>width$}"),
                };
            }
            text.push('\n');
        }
        text
    }

    pub(super) fn markdown(&self) -> String {
        let row = |cells: Vec<&str>| format!("| {} |\n", cells.join(" | "));
        let mut lines: Vec<String> = self.lines().map(row).collect();
        let rule = |column| if column < self.labels { "---" } else { "---:" };
        lines.insert(1, row((0..self.headings.len()).map(rule).collect()));
        format!("### {}\n\n{}", self.title, lines.concat())
    }

    pub(super) fn html(&self) -> String {
        let mut html = String::from("<div class=\"scroll\"><table>");
        for (number, line) in self.lines().enumerate() {
            let tag = if number == 0 { "th" } else { "td" };
            html += "<tr>";
            for (column, cell) in line.iter().enumerate() {
                let class = if column < self.labels {
                    "label"
                } else {
                    "figure"
                };
                html += &format!("<{tag} class=\"{class}\">{}</{tag}>", escape(*cell));
            }
            html += "</tr>\n";
        }
        html + "</table></div>\n"
    }
}

/// A figure, or a dash if it was not measured.
pub(super) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_aligned_left_and_figures_right() {
        let mut table = Table::new("Title", &["who"], &["µs"]);
        table.rows.push(vec!["<b>x".into(), "1000".into()]);
        assert_eq!(table.text(), "Title\n  who     µs\n  <b>x  1000\n");
        let markdown = "### Title\n\n| who | µs |\n| --- | ---: |\n| <b>x | 1000 |\n";
        assert_eq!(table.markdown(), markdown);
        assert!(table.html().contains(">&lt;b&gt;x</td>"));
    }
}
