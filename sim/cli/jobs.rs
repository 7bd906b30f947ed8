//! `--jobs`: how many processes run at once.

/// Reads a number of processes.
pub(crate) fn parse(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "a number from 1 is expected".into())
}

/// As many as asked for, or as the machine has cores.
pub(crate) fn count(asked: Option<usize>) -> usize {
    let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    asked.unwrap_or_else(cores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_process_is_too_few() {
        assert_eq!(parse("1"), Ok(1));
        for wrong in ["0", "-1", "two", ""] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
        assert_eq!(count(Some(3)), 3);
        assert!(count(None) > 0);
    }
}
