//! Relays connections between two nodes whose own link is cut. They choose the relay (`peers::detour`).
//!
//! A relay never uses another one, so no connection can go in a circle.

use balsa_common::ids::NodeId;
use balsa_server::hop::Hop;
use balsa_server::rpc::Entrance;
use std::io;
use tokio::io::{copy_bidirectional_with_sizes, AsyncRead, AsyncWrite};

const BUFFER_BYTES: usize = 64 << 10;

/// The way to a node that this one reaches directly.
pub(super) fn hop_to(entrance: &Entrance, node: NodeId) -> Option<Hop> {
    Some(entrance.service()?.hop(node)).filter(|hop| hop.direct_address().is_some())
}

/// Copies bytes until either side closes, or `node` is lost. The caller learns of a failure from its closed connection.
pub(super) async fn serve(entrance: &Entrance, node: NodeId, mut caller: impl AsyncRead + AsyncWrite + Unpin) {
    let Some(hop) = hop_to(entrance, node) else { return };
    let copying = async {
        let mut target = hop.connect().await?;
        copy_bidirectional_with_sizes(&mut caller, &mut target, BUFFER_BYTES, BUFFER_BYTES).await?;
        io::Result::Ok(())
    };
    let _ = hop.while_reached(copying).await;
}
