//! An answer of the root that does not fit the question never reads as "there are none".
//! The played root answers the questions here with a disk.

use hedgerow_net::GroupError;
use hedgerow_protocol::{BucketQuery, ObjectError};
use hedgerow_proxy::{RingError, SecretKeys};

use super::stage::Stage;
use crate::objects::ask_buckets;

#[tokio::test(start_paused = true)]
async fn an_unexpected_answer_does_not_say_that_a_bucket_is_gone() {
    let stage = Stage::set().await;
    let found = ask_buckets(&stage.groups, BucketQuery::Named("photos".into())).await;
    let Err(ObjectError::Unavailable(reason)) = found else {
        panic!("the answer was taken for a list of buckets");
    };
    assert_eq!(reason, "the root did not list the buckets");
}

#[tokio::test(start_paused = true)]
async fn an_unexpected_answer_does_not_say_that_there_is_no_secrets_key() {
    let stage = Stage::set().await;
    let keys = SecretKeys::new(stage.env.clone(), stage.groups.clone());
    let found = keys.records().await;
    assert!(matches!(
        found,
        Err(RingError::Group(GroupError::Unexpected { .. }))
    ));
}
