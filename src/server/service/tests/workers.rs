//! How the computations of requests share their threads.

use super::*;
use tokio::sync::mpsc;

#[tokio::test]
async fn endless_computations_let_others_run_and_stop_with_their_callers() {
    for is_one_step in [false, true] {
        let (node, (running, mut steps)) = (ServingNode::among(1).await, mpsc::channel(1));
        let callers = [(); 4].map(|()| {
            let (service, running) = (node.service.clone(), running.clone());
            let step = move |interrupt: &balsa_schema::Interrupt| {
                let _ = running.try_send(());
                while is_one_step && interrupt.check().is_ok() {}
                is_one_step.then_some("an interrupted step has no result")
            };
            tokio::spawn(async move { service.compute_in_steps(1, step).await })
        });
        drop(running);
        steps.recv().await.unwrap();
        assert_eq!(node.service.compute(usize::MAX, || 7).await.unwrap(), 7);
        assert!(!callers.iter().any(|caller| caller.is_finished()));
        callers.iter().for_each(|caller| caller.abort());
        while steps.recv().await.is_some() {}
    }
}
