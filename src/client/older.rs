//! Explains the errors of nodes that run an older release.

use super::error::SERVES_NO_CLIENTS;
use super::{ClientError, Reason};

/// A node before 0.4.0 does not know the service for these `features`, and responds as a peer port would.
pub(super) fn explained(features: &'static str) -> impl FnOnce(ClientError) -> ClientError {
    move |error| {
        let text = error.to_string();
        let Some((address, _)) = text.split_once(SERVES_NO_CLIENTS) else { return error };
        let message = format!("{address} does not serve {features}, which need Balsa 0.4.0 or later on every node");
        ClientError::refusal(Reason::InvalidArgument, message, 0, 0)
    }
}
