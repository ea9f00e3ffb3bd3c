//! A node restarts from a snapshot of its disk. Its peers detect the stale state, so it exits, and is rebuilt at its
//! next start.

use super::super::machine::End;
use super::super::stage::now_us;
use super::outcome::{self, Promise};
use super::scene::{said, Scene};
use super::Judged;
use crate::rule;
use balsa::client::{NewTopic, NodeState};
use balsa::node::NodeError;

pub async fn comes_back(scene: &mut Scene) -> Judged {
    let (given, nodes, node) = (outcome::give_out(scene).await?, scene.nodes.clone(), scene.any());
    scene.busy().await?;
    let snapshot = scene.machine(node).disk().fork().crash(scene.draw(0..u64::MAX));
    // Every node has the catalog, so this one acknowledges something after its snapshot.
    for number in 0..2 {
        let _ = scene.client.create_topic(&format!("later-{number}"), &NewTopic::default()).await;
        scene.busy().await?;
        scene.pause(1_000).await?;
    }
    if scene.chance(0.5) {
        scene.crash(node).await?;
        scene.pause(scene.draw(1..2_000)).await?;
    }
    let status = scene.until("the status is read", async || said(scene.client.status(false).await)).await?;
    scene.machine(node).end(End::Kill);
    scene.go_on_with(nodes.clone().into_iter().filter(|(other, _)| *other != node).collect());
    scene.machine(node).goes_back(snapshot);
    match scene.exit_of(node).await? {
        Some(Err(NodeError::MustRestart(_))) => scene.shared.stage.hit("disaster.older-directory-noticed"),
        other => {
            return Err((rule::OLDER_DIRECTORY_NOTICED, format!("node {node} went back, and exits with {other:?}")))
        }
    }
    if status.partitions.iter().any(|it| it.replicas.len() < 3) {
        return Ok(()); // it waits for an operator
    }
    scene.start(node);
    scene.go_on_with(nodes);
    let is_back = async || {
        let layout = said(scene.client.layout().await)?;
        let is_up = layout.nodes.iter().all(|node| node.state == NodeState::Up);
        (is_up && layout.moves.is_empty()).then_some(()).ok_or_else(|| format!("{layout:?}"))
    };
    scene.until("the node is rebuilt", is_back).await?;
    outcome::serves(scene).await?;
    scene.shared.stage.hit("disaster.older-directory-rebuilt");
    let promise = Promise::of_survivors(scene, &[], now_us()).await;
    outcome::judge(scene, &given, &promise).await
}
