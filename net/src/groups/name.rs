//! [`GroupName`]: how messages for operators name a metadata group.
//!
//! Does not: replace the short form of a [`GroupId`] in paths, labels, traces and logs.

use std::fmt;

use hedgerow_env::GroupId;
use hedgerow_protocol::ROOT_GROUP;

/// Displays a group in words. A shard has the number that `hedgerow shard list` shows.
#[derive(Debug, Clone, Copy)]
pub struct GroupName(pub GroupId);

impl fmt::Display for GroupName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ROOT_GROUP => formatter.write_str("the root metadata group"),
            GroupId(shard) => write!(formatter, "metadata shard {shard}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupError;

    #[test]
    fn an_error_names_its_group_in_words() {
        let text = |group| {
            let reason = "no leader".into();
            GroupError::Unavailable { group, reason }.to_string()
        };
        assert_eq!(
            text(ROOT_GROUP),
            "the root metadata group is unavailable: no leader"
        );
        assert_eq!(
            text(GroupId(3)),
            "metadata shard 3 is unavailable: no leader"
        );
    }
}
