//! The seeds of a sweep, as the command line names them.

/// The seeds of a sweep, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Seeds(Vec<(u64, u64)>);

impl Seeds {
    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|(first, end)| end - first).sum()
    }

    /// The seed at a place, if there is one.
    pub(super) fn at(&self, place: u64) -> Option<u64> {
        let mut before = 0;
        self.0.iter().find_map(|(first, end)| {
            let seed = first + (place - before);
            before += end - first;
            (place < before).then_some(seed)
        })
    }
}

/// Reads ranges and single seeds, parted by commas, in rising order.
pub(super) fn parse_seeds(text: &str) -> Result<Seeds, String> {
    let mut seeds: Vec<(u64, u64)> = Vec::new();
    for part in text.split(',') {
        let (first, end) = match part.parse::<u64>() {
            Ok(seed) if seed < u64::MAX => (seed, seed + 1),
            _ => parse_range(part)?,
        };
        if seeds.last().is_some_and(|(_, before)| first < *before) {
            return Err(format!("{part:?}: seeds are expected in rising order"));
        }
        seeds.push((first, end));
    }
    Ok(Seeds(seeds))
}

/// Reads FIRST..END.
pub(crate) fn parse_range(text: &str) -> Result<(u64, u64), String> {
    let (first, end) = text
        .split_once("..")
        .ok_or("write FIRST..END, such as 0..100")?;
    let number = |text: &str| {
        text.parse::<u64>()
            .map_err(|_| format!("{text:?} is no number"))
    };
    let (first, end) = (number(first)?, number(end)?);
    if first >= end {
        return Err("the range is empty".into());
    }
    Ok((first, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_ranges_and_single_ones_in_rising_order() {
        let seeds = parse_seeds("3,7..9,20").expect("well formed");
        let all: Vec<_> = (0..5).map(|place| seeds.at(place)).collect();
        assert_eq!(all, [Some(3), Some(7), Some(8), Some(20), None]);
        assert_eq!(seeds.count(), 4);
        for wrong in ["", "7,3", "5..5", "1..4,3", "a"] {
            assert!(parse_seeds(wrong).is_err(), "{wrong}");
        }
    }
}
