//! Named listeners: further client ports, whose clients are given other addresses for the nodes.
//!
//! A named listener refuses connections until the node serves and the cluster metadata has its address. A client that
//! connected earlier would learn no address that it can reach, and some clients never bootstrap again.

use super::{serve, serving, ListenError, Protocols, Role};
use balsa_server::arrival::NamedListener;
use balsa_server::tls::TlsMode;
use futures::future::BoxFuture;
use slog::info;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedOptions {
    pub name: String,
    pub address: SocketAddr,
    /// Where its clients reach this node.
    pub advertised: String,
    pub tls: TlsMode,
}

/// Binds the address at once. The future serves it until `stopping` completes.
pub(super) fn start(
    options: NamedOptions,
    mut protocols: Protocols,
    mut stopping: BoxFuture<'static, ()>,
) -> Result<BoxFuture<'static, Result<(), ListenError>>, ListenError> {
    let NamedOptions { name, address, advertised, tls } = options;
    let unavailable = move |source| ListenError::Bind { address, source };
    let reserved = serving::reserve(address).map_err(unavailable)?;
    protocols.tls = protocols.tls.for_listener(tls);
    Ok(Box::pin(async move {
        let registered = async { protocols.entrance.serving().await.listener_registered(&name, &advertised).await };
        tokio::select! {
            biased;
            () = &mut stopping => return Ok(()),
            () = registered => {}
        }
        let socket = serving::listen(reserved).map_err(unavailable)?;
        info!(protocols.log, "a listener is open"; "name" => &name, "address" => %address, "advertised" => advertised);
        let listener = NamedListener { name: name.into() };
        let served = serve(socket, protocols, Role::Clients(Some(Arc::new(listener))), stopping).await;
        served.map_err(|error| ListenError::Ended { address, source: Some(error) })
    }))
}
