//! Lines up the two clusters' pages of one point, which may end at different places.

use std::collections::BTreeMap;

use bytes::Bytes;
use hedgerow_protocol::{ChangedRange, RowChanges};

/// The ranges before `end` in which either cluster has data, in ascending order.
#[must_use]
pub fn union_of(pages: [Vec<ChangedRange>; 2], end: u64) -> Vec<ChangedRange> {
    let mut all = pages.concat();
    all.retain(|range| !range.is_zero && range.offset < end);
    all.sort_by_key(|range| range.offset);
    let mut union: Vec<ChangedRange> = Vec::new();
    for mut range in all {
        range.length = range.length.min(end - range.offset);
        match union.last_mut() {
            Some(last) if range.offset <= last.offset + last.length => {
                last.length = last.length.max(range.offset + range.length - last.offset);
            }
            _ => union.push(range),
        }
    }
    union
}

/// Compares the rows that both pages cover, each in the form that `comparable` gives it. Returns
/// their number, the keys of those that differ, and where to go on.
pub fn differing_rows(
    pages: [RowChanges; 2],
    comparable: impl Fn(&Bytes, Bytes) -> Option<Bytes>,
) -> (u64, Vec<Bytes>, Option<Bytes>) {
    let next = pages.iter().filter_map(|page| page.next.clone()).min();
    let mut rows = BTreeMap::<Bytes, [Option<Bytes>; 2]>::new();
    for (side, page) in pages.into_iter().enumerate() {
        for (key, value) in page.rows {
            let value = value.filter(|_| next.as_ref().is_none_or(|next| key < next));
            if let Some(value) = value.and_then(|value| comparable(&key, value)) {
                rows.entry(key).or_default()[side] = Some(value);
            }
        }
    }
    let count = rows.len() as u64;
    rows.retain(|_, [own, other]| own != other);
    (count, rows.into_keys().collect(), next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_only_one_side_has_is_compared() {
        let page = |ranges: &[(u64, u64)]| {
            Vec::from_iter(ranges.iter().map(|&(offset, length)| ChangedRange {
                offset,
                length,
                is_zero: false,
            }))
        };
        let pages = [page(&[(0, 8), (20, 20)]), page(&[(2, 2), (10, 2), (30, 1)])];
        assert_eq!(union_of(pages, 30), page(&[(0, 8), (10, 2), (20, 10)]));
    }

    #[test]
    fn missing_and_changed_rows_differ_but_those_of_a_later_page_do_not() {
        let page = |rows: &[(&'static str, &'static str)], next: Option<&'static str>| RowChanges {
            rows: Vec::from_iter(rows.iter().map(|row| (row.0.into(), Some(row.1.into())))),
            next: next.map(Bytes::from),
        };
        let own = page(&[("a", "1"), ("b", "1"), ("d", "1")], None);
        let other = page(&[("a", "1"), ("b", "2"), ("c", "1")], Some("d"));
        let expected = (3, vec!["b".into(), "c".into()], Some("d".into()));
        assert_eq!(differing_rows([own, other], |_, it| Some(it)), expected);
    }
}
