//! `GET /overview`: the web page's event stream. It sends the cluster's state every second, and the records on display.
//!
//! Every poll runs as the page's user, so the service applies that user's permissions. Polling stops when no page is
//! open. The JSON is internal, and may change in any version.

mod look;

use super::query::Query;
use super::records::{Reader, Wanted};
use super::streams::{event, failure, Format, Sink, Slot};
use super::Shared;
use axum::extract::State;
use axum::http::request::Parts;
use axum::response::Response;
use balsa_access::Kind;
use balsa_monitoring::figures::TopicFigures;
use balsa_server::service::Service;
use look::{Focus, Look};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, Instant};
use tonic::Status;

/// Between two looks. Where one takes long, the pause is [`REST_FACTOR`] times as long.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(4);
const REST_FACTOR: u32 = 5;
/// So often the stream asks whether a node or a leader has changed. That does not wait for the pause to end.
const GLANCE_EVERY: Duration = Duration::from_millis(100);
/// Rates of topics are means over about so long.
const RATE_OVER: Duration = Duration::from_secs(2);

pub(super) async fn answer(State(shared): State<Arc<Shared>>, head: Parts) -> Response {
    begin(shared, &head).await.unwrap_or_else(|status| Format::Lines.refusal(&status))
}

async fn begin(shared: Arc<Shared>, head: &Parts) -> Result<Response, Status> {
    let service = shared.enter(head, "/overview").await?;
    let mut query = Query::of(&head.uri);
    let focus = Focus { topic: query.text("topic"), group: query.text("group"), subject: query.text("subject") };
    let (read_only, has_records) = (shared.origins.why_read_only(), query.flag("records")?.unwrap_or(true));
    let records =
        focus.topic.clone().filter(|_| has_records).map(|topic| (topic, Wanted::of(query, head, Format::Events)));
    let slot = Slot::take(&shared, &service, head)?;
    let permit = |service: &Service| service.access().admit(Kind::Cluster);
    Ok(slot.stream(service.clone(), Format::Events, permit, |sink| async move {
        let reading = async {
            if let Some((topic, wanted)) = records {
                // The cluster is still shown to a user who may not read this topic.
                if let Err(status) = read(&service, &topic, wanted, &sink).await {
                    sink.send(event("unread", failure(&status))).await;
                }
            }
            Ok(())
        };
        futures::try_join!(watch(&shared, &service, &focus, read_only, &sink), reading).map(drop)
    }))
}

async fn read(service: &Service, topic: &str, wanted: Result<Wanted, Status>, sink: &Sink) -> Result<(), Status> {
    Reader::open(service, topic, wanted?).await?.run(sink).await
}

async fn watch(
    shared: &Shared,
    service: &Service,
    focus: &Focus,
    read_only: Option<&str>,
    sink: &Sink,
) -> Result<(), Status> {
    let mut earlier: VecDeque<(Instant, Vec<TopicFigures>)> = VecDeque::new();
    loop {
        let turn = shared.looking.lock().await;
        let (begun, version) = (Instant::now(), service.monitoring().placement_version());
        let look = Look::take(service, focus).await?;
        let mut json = look.to_json(service, focus, earlier.front().map(|(at, figures)| (begun - *at, &figures[..])));
        json["may"] = focus.permitted_actions(service);
        json["read_only"] = read_only.into();
        json["has_coordinator"] = service.monitoring().has_coordinator().into();
        drop(turn);
        let taken = begun.elapsed();
        sink.send(event("cluster", json)).await;

        // A page that was just opened has no rates until its second look.
        let pause = if earlier.is_empty() { PAUSE / 3 } else { PAUSE }.max(taken * REST_FACTOR).min(PAUSE_MAX);
        if earlier.back().is_none_or(|(at, _)| begun - *at >= RATE_OVER) {
            earlier.push_back((begun, look.into_figures()));
            earlier.drain(..earlier.len().saturating_sub(2));
        }
        sleep(taken.min(PAUSE / 4)).await;
        while begun.elapsed() < pause {
            sleep(GLANCE_EVERY).await;
            if service.monitoring().placement_version() != version {
                break;
            }
        }
    }
}
