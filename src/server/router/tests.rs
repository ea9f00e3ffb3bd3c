//! A catalog that lags is never taken for the newest.

use super::*;
use crate::server::stub::StubNode;

#[tokio::test]
async fn a_fresh_catalog_has_the_last_change_or_there_is_none() {
    let node = StubNode::among(1, Level::NEWEST).await;
    node.driver().group(GroupId::CATALOG).lags = true;
    for name in ["one-behind", "two-behind"] {
        node.create_topic_elsewhere(name, 1);
        assert!(matches!(node.router.fresh_catalog().await, Err(RouteError::NoLeader)), "{name}");
    }
    node.driver().group(GroupId::CATALOG).lags = false;
    assert_eq!(node.router.fresh_catalog().await.unwrap().revision(), node.catalog().revision());
}

#[tokio::test]
async fn without_a_majority_no_catalog_is_fresh() {
    let node = StubNode::among(1, Level::NEWEST).await;
    node.set_majority(GroupId::CATALOG, false);
    assert!(node.router.fresh_catalog().await.is_err_and(|error| !error.may_have_happened()));
}

#[tokio::test]
async fn a_catalog_at_a_revision_has_come_so_far() {
    let node = StubNode::among(1, Level::NEWEST).await;
    let known = node.catalog().revision().0;
    node.create_topic_elsewhere("t", 1);
    assert_eq!(node.router.catalog_at(known).await.unwrap().revision().0, known);
    assert!(matches!(node.router.catalog_at(known + 1).await, Err(RouteError::NoLeader)));
}
