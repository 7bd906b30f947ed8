//! Bar charts and a time line, as HTML and SVG that need no script. Every axis starts at zero.

use quick_xml::escape::escape;

use super::figures::{Role, Spread, number};

/// A time line has at most this many points; longer runs are averaged.
const POINTS: usize = 300;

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

/// The rate in each second, with a dashed line at `fresh`, and Ceph's if there is one.
pub(super) fn time_line(rates: &[f64], fresh: f64, ceph: &[f64]) -> String {
    let (left, width, top, height) = (60.0, 820.0, 24.0, 220.0);
    let step = rates.len().div_ceil(POINTS).max(1);
    let mean = |chunk: &[f64]| chunk.iter().sum::<f64>() / chunk.len() as f64;
    let means = [rates, ceph].map(|rates| Vec::from_iter(rates.chunks(step).map(mean)));
    let highest = means.iter().flatten().copied().fold(fresh, f64::max);
    let x = |second: f64| left + width * second / rates.len() as f64;
    let y = |rate: f64| top + height * (1.0 - rate / (highest * 1.05));
    let line = |class: &str, rate: f64| {
        format!(
            "<path class=\"{class}\" d=\"M{left} {:.1}h{width}\"/>",
            y(rate)
        )
    };
    let text = |x: f64, y: f64, anchor: &str, text: &str| {
        format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>\n")
    };
    let mut svg = String::from(
        "<svg viewBox=\"0 0 940 270\" role=\"img\" aria-label=\"Operations a second over time\">",
    );
    svg += &text(left - 8.0, 12.0, "end", "ops/s");
    for rate in ticks(highest) {
        svg += &line("grid", rate);
        svg += &text(left - 8.0, y(rate) + 4.0, "end", &rate.to_string());
    }
    for second in ticks(rates.len() as f64) {
        svg += &text(x(second), 264.0, "middle", &format!("{second} s"));
    }
    svg += &line("fresh", fresh);
    svg += &text(left + width + 6.0, y(fresh) + 4.0, "start", "fresh");
    for (means, (class, name)) in means.iter().zip([("own", ""), ("ceph", "Ceph")]) {
        let Some(last) = means.last() else { continue };
        svg += &text(left + width + 6.0, y(*last) + 4.0, "start", name);
        svg += &format!("<polyline class=\"{class}\" points=\"");
        for (index, rate) in means.iter().enumerate() {
            let second = ((index as f64 + 0.5) * step as f64).min(rates.len() as f64);
            svg += &format!("{:.1},{:.1} ", x(second), y(*rate));
        }
        svg += "\"/>";
    }
    svg + "</svg>\n"
}

/// Up to seven round whole numbers from zero to at most `highest`.
fn ticks(highest: f64) -> Vec<f64> {
    let steps = (0..15).flat_map(|power| [1.0, 2.0, 5.0].map(|lead| lead * 10_f64.powi(power)));
    let mut fitting = steps.filter(|step| highest / step <= 6.0);
    let step = fitting.next().unwrap_or(highest);
    let ticks = (0..=6).map(|count| f64::from(count) * step);
    ticks.take_while(|tick| *tick <= highest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round() {
        assert_eq!(
            ticks(600.0),
            [0.0, 100.0, 200.0, 300.0, 400.0, 500.0, 600.0]
        );
        assert_eq!(ticks(7300.0), [0.0, 2000.0, 4000.0, 6000.0]);
        assert_eq!(ticks(0.0), [0.0]);
    }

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
