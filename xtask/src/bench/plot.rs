//! Bar charts, as HTML that needs no script. Every axis starts at zero.

use quick_xml::escape::escape;

use super::figures::{Role, Spread, number};

pub(super) struct Bar {
    pub(super) label: String,
    pub(super) role: Role,
    pub(super) value: Spread,
}

/// Each bar is a median, with a whisker for the range. The raw device can be a hundred times ahead,
/// so it does not set the scale, and its bar fades out if it is longer.
pub(super) fn bars(title: &str, bars: &[Bar]) -> String {
    if bars.is_empty() {
        return String::new();
    }
    let systems = bars.iter().filter(|bar| bar.role != Role::Raw);
    let scale = systems.map(|bar| bar.value.max).fold(1e-9, f64::max) * 1.1;
    let percent = |value: f64| (value / scale * 100.0).min(100.0);
    let mut html = format!(
        "<figure class=\"bars\"><figcaption>{}</figcaption>",
        escape(title)
    );
    for Bar { label, role, value } in bars {
        let class = match role {
            Role::Subject => "subject",
            Role::Variant => "variant",
            Role::Peer => "peer",
            Role::Raw if value.median > scale => "raw beyond",
            Role::Raw => "raw",
        };
        let [median, min, max] = [value.median, value.min, value.max].map(percent);
        html += &format!(
            "<span>{}</span><div title=\"{value}\">\
             <b class=\"{class}\" style=\"width:{median:.1}%\"></b>\
             <i style=\"left:{min:.1}%;width:{:.1}%\"></i></div><span>{}</span>\n",
            escape(label),
            max - min,
            number(value.median),
        );
    }
    html + "</figure>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raw_device_does_not_set_the_scale() {
        let bar = |role, value| Bar {
            label: "a".into(),
            role,
            value: Spread::of([value]).unwrap(),
        };
        let html = bars("rate", &[bar(Role::Subject, 10.0), bar(Role::Raw, 900.0)]);
        assert!(html.contains("\"subject\" style=\"width:90.9%"), "{html}");
        assert!(
            html.contains("\"raw beyond\" style=\"width:100.0%"),
            "{html}"
        );
    }
}
