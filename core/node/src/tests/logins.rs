//! iSCSI logins at a node's portal, while the disk list is unknown, stale or changing.

use std::sync::Arc;

use hedgerow_iscsi::initiator::{
    Command, CommandError, ConnectError, InitiatorConfig, InitiatorSession, SessionError,
};
use hedgerow_iscsi::target_name;

use super::stage::{Stage, demo};
use super::{config, record};
use crate::config::{Exports, IscsiConfig};
use crate::gateways::{Gateway, iscsi};

const PORTAL: &str = "node:3260";
const ADVERTISED: &str = "nat.example:13260";
const AUTHORIZATION_FAILURE: u16 = 0x0202;
const NOT_FOUND: u16 = 0x0203;
const SERVICE_UNAVAILABLE: u16 = 0x0301;

async fn portal(stage: &Stage) -> Arc<dyn Gateway> {
    let portal = IscsiConfig {
        listen: PORTAL.into(),
        exports: Exports::All,
        chap: None,
        advertise: Some(ADVERTISED.into()),
    };
    let (node, volumes) = (config(), stage.volumes());
    let started = iscsi::start(&stage.env, &node, &portal, &volumes);
    started.await.unwrap()
}

/// The session, or the status that refused it.
async fn log_in(stage: &Stage, initiator: &str, target: &str) -> Result<InitiatorSession, u16> {
    let config = InitiatorConfig::new(initiator, target);
    match InitiatorSession::connect(&stage.env, PORTAL, config).await {
        Ok(session) => Ok(session),
        Err(ConnectError::Session(SessionError::Refused { status })) => Err(status),
        Err(error) => panic!("{error}"),
    }
}

async fn refusal(stage: &Stage, disk: &str) -> Option<u16> {
    let target = target_name(disk).unwrap();
    log_in(stage, "iqn.x:me", &target).await.err()
}

#[tokio::test(start_paused = true)]
async fn only_a_fresh_list_says_that_a_target_does_not_exist() {
    let stage = Stage::set().await;
    let _portal = portal(&stage).await;
    assert_eq!(refusal(&stage, "demo").await, Some(SERVICE_UNAVAILABLE));
    stage.list(&[demo()]);
    assert_eq!(refusal(&stage, "demo").await, None);
    assert_eq!(refusal(&stage, "new").await, Some(NOT_FOUND));
    // No periodic list lies between the creation and the login.
    stage.list(&[demo(), record(2, "new")]);
    assert_eq!(refusal(&stage, "new").await, None);
    // Without the root, known disks stay usable and others are in doubt.
    stage.with(|state| state.listed = None);
    assert_eq!(refusal(&stage, "demo").await, None);
    assert_eq!(refusal(&stage, "newer").await, Some(SERVICE_UNAVAILABLE));
}

#[tokio::test(start_paused = true)]
async fn target_names_compare_without_case() {
    let stage = Stage::set().await;
    stage.list(&[demo()]);
    let portal = portal(&stage).await;
    let target = target_name("demo").unwrap();
    let session = log_in(&stage, "iqn.x:me", &target.to_uppercase()).await;
    session.unwrap().geometry().await.unwrap();
    assert_eq!(
        portal.exports(None)[0].1,
        format!("iscsi://{ADVERTISED}/{target}/0")
    );
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_a_replaced_disk_end_and_those_of_its_successor_stay() {
    let stage = Stage::set().await;
    stage.list(&[demo()]);
    let _portal = portal(&stage).await;
    let target = target_name("demo").unwrap();
    let old = log_in(&stage, "iqn.x:old", &target).await.unwrap();
    stage.list(&[record(2, "demo")]);
    let new = log_in(&stage, "iqn.x:new", &target).await.unwrap();
    stage.second().await;
    stage.second().await;
    assert!(old.geometry().await.is_err());
    new.geometry().await.unwrap();
    let again = log_in(&stage, "IQN.X:OLD", &target).await;
    assert_eq!(again.err(), Some(AUTHORIZATION_FAILURE));
}

#[tokio::test(start_paused = true)]
async fn the_session_of_a_host_that_a_revert_has_barred_ends_and_others_stay() {
    let stage = Stage::set().await;
    stage.list(&[demo()]);
    let _portal = portal(&stage).await;
    let target = target_name("demo").unwrap();
    let old = log_in(&stage, "iqn.x:old", &target).await.unwrap();
    let other = log_in(&stage, "iqn.x:other", &target).await.unwrap();
    // This node has missed the revert, and only finds its result in the list.
    let mut reverted = demo();
    reverted.generation.0 += 8;
    stage.with(|state| state.barred = vec!["iqn.x:old".into()]);
    stage.list(&[reverted]);
    stage.second().await;
    stage.second().await;
    assert!(old.geometry().await.is_err());
    other.geometry().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_read_only_disk_answers_every_change_with_data_protect() {
    let stage = Stage::set().await;
    stage.with(|state| state.is_read_only = true);
    stage.list(&[demo()]);
    let _portal = portal(&stage).await;
    let target = target_name("demo").unwrap();
    let session = log_in(&stage, "iqn.x:me", &target).await.unwrap();
    let block_bytes = session.geometry().await.unwrap().block_size_bytes;
    let (first_block, block_count) = (0, 1);
    let data = vec![7; block_bytes as usize].into();
    for command in [
        Command::Write {
            first_block,
            block_count,
            data,
        },
        Command::WriteZeroes {
            first_block,
            block_count,
        },
        Command::Unmap {
            ranges: vec![(first_block, block_count)],
        },
    ] {
        let (key, code) = (7, 0x2700);
        assert_eq!(
            session.perform(command).await,
            Err(CommandError::Sense { key, code })
        );
    }
}
