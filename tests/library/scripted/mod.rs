//! What the client does with each answer and each failure, against [scripted servers](crate::stand_in).

mod calls;
mod fields;
mod keys;
mod producer;
mod subscription;
mod views;

use crate::stand_in::StandIn;
use crate::support::TIMEOUT;
use balsa::client::{Client, ClientOptions};
use std::future::Future;

/// No answer is late for it, so each request that a server notes was meant.
fn patient() -> ClientOptions {
    ClientOptions { timeout: TIMEOUT, attempt_timeout: TIMEOUT, connect_timeout: TIMEOUT, ..ClientOptions::default() }
}

fn client_of(servers: &[&StandIn], options: ClientOptions) -> Client {
    Client::connect(servers.iter().map(|server| server.address.clone()).collect(), options).expect("a client")
}

async fn scripted(rules: &str) -> (StandIn, Client) {
    let server = StandIn::start(rules).await;
    let client = client_of(&[&server], patient());
    (server, client)
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.expect("it comes to an end")
}
