//! The channels that a client or a node keeps.

use super::dial::{self, Channels};
use tonic::transport::Endpoint;

#[tokio::test]
async fn each_address_has_one_channel_which_clones_share_and_a_failure_is_not_kept() {
    let channels = Channels::default();
    let unused = || Ok::<_, ()>(dial::channel(&Endpoint::from_static("http://unused.invalid"), None));
    let has = |address: &str| channels.clone().to(&address.into(), || Err(())).is_ok();
    assert!(!has("a:1"));
    channels.to(&"a:1".into(), unused).unwrap();
    assert_eq!(["a:1", "a:2"].map(has), [true, false]);
}
