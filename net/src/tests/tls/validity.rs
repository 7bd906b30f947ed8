//! Certificates from the future, and clocks that are wrong.

use hedgerow_env::ClockReading;

use super::*;

/// A little more than a year.
const YEAR_MS: u64 = 366 * 86_400_000;

/// The holder of `pem`, for whom the cluster's time is in `year`.
fn holder(pem: &str, year: u64) -> Result<Tls, String> {
    let env = Cluster::new().env;
    let reading = ClockReading::new(WallTime((year - 1970) * YEAR_MS), env.now());
    env.set_clock_readings(Some(vec![reading; 2]));
    let credential = Credential::from_pem(pem.as_bytes()).unwrap();
    Tls::for_node(&env, &credential, identify, Plaintext::Refused)
        .map_err(|error| error.to_string())
}

#[tokio::test(start_paused = true)]
async fn only_a_node_of_the_same_authority_is_let_in_before_its_certificate_begins() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let early = holder(&authority.pem_from('N', 1, 2100, 2101), 2030).unwrap();
    let one = cluster.secured(&early, 1).await;
    let sound = holder(&authority.pem_from('N', 2, 2029, 2032), 2030).unwrap();
    let two = cluster.secured(&sound, 2).await;
    assert_eq!(ask(&one, 2, DOOR).await.unwrap(), "serial 1");
    assert_eq!(ask(&two, 1, DOOR).await.unwrap(), "serial 2");

    let client = authority.pem_from('C', 3, 2100, 2102);
    assert_refused(
        holder(&client, 2030).map(|_| String::new()),
        "not valid yet",
    );
    let tool = cluster.tool(&holder(&client, 2100).unwrap());
    assert_refused(ask(&tool, 1, DOOR).await, "not valid yet");

    let foreign = holder(&Authority::new().pem_from('N', 4, 2100, 2101), 2030).unwrap();
    let _stranger = cluster.secured(&foreign, 4).await;
    assert_refused(ask(&two, 4, DOOR).await, "another authority");
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_behind_revives_no_old_certificate() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let node = |number, years: (i32, i32), now| {
        holder(&authority.pem_from('N', number, years.0, years.1), now).unwrap()
    };
    let behind = cluster.secured(&node(1, (2029, 2032), 1990), 1).await;
    let _sound = cluster.secured(&node(2, (2030, 2032), 2030), 2).await;
    let _expired = cluster.secured(&node(3, (2020, 2021), 2010), 3).await;
    assert_eq!(ask(&behind, 2, DOOR).await.unwrap(), "serial 1");
    assert_refused(ask(&behind, 3, DOOR).await, "has expired");
}
