//! What a producer's driver decides, event by event. No test here awaits, so the tasks that it starts never run, and
//! nothing is dialed.

use super::*;
use crate::Outcome::{DidNotHappen, MayHaveHappened};
use crate::{ClientOptions, ProducerOptions};
use balsa_batch::RecordRef;
use balsa_common::ids::NodeId;
use balsa_common::wire::append_stream_response::Outcome as Answer;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::OnceLock;
use tokio::sync::Semaphore;

const HOUR: Duration = Duration::from_secs(3_600);

/// A driver of two partitions with open sessions, and what it has delivered. Each record is a batch.
struct Bench {
    driver: Driver,
    delivered: mpsc::UnboundedReceiver<Delivered>,
}

fn session(next_sequence: u32) -> Session {
    Session {
        producer_id: 7,
        epoch: 0,
        next_sequence,
        records: 0,
        window_batches: 8,
        expires_after_ms: 0,
        input_digest: None,
    }
}

fn named(address: &str) -> Option<wire::Leader> {
    (!address.is_empty()).then(|| wire::Leader { node: 2, term: 5, address: address.into() })
}

fn receipt(offset: u64, count: u32, leader: &str) -> Answer {
    let hash = vec![0; 32].into();
    Answer::Receipt(wire::StreamReceipt { offset, count, hash, leader: named(leader), ..Default::default() })
}

fn refusal(reason: wire::Reason, outcome: wire::Outcome, leader: &str) -> Answer {
    let (reason, outcome, leader) = (reason as i32, outcome as i32, named(leader));
    let detail = Some(wire::ErrorDetail { reason, outcome, leader, ..Default::default() });
    Answer::Failure(wire::StreamFailure { code: 9, message: "refused".into(), detail })
}

fn not_now(leader: &str) -> Answer {
    refusal(wire::Reason::NoLeader, wire::Outcome::DidNotHappen, leader)
}

/// A server is passed over for a moment of real time, so a story that the machine has held up is told again.
fn within_a_moment<T>(story: impl Fn() -> T) -> T {
    loop {
        let (began, end) = (Instant::now(), story());
        if began.elapsed() < Duration::from_millis(250) {
            return end;
        }
    }
}

fn tasks() -> usize {
    tokio::runtime::Handle::current().metrics().num_alive_tasks()
}

impl Bench {
    fn new(session: SessionChoice) -> Bench {
        Bench::with(ProducerOptions { session, batch_records: 1, timeout: HOUR, ..ProducerOptions::default() })
    }

    fn with(options: ProducerOptions) -> Bench {
        let has_sessions = options.session != SessionChoice::Off;
        let shared = Shared {
            topic: "t".into(),
            options,
            batch_bytes_max: 1_000,
            partitioner: Default::default(),
            lanes: vec![Mutex::default(), Mutex::default()],
            room: Semaphore::new(0),
            unresolved: AtomicU64::new(0),
            throttle_notices: 0.into(),
            sticky: AtomicU32::new(0),
            failed: OnceLock::new(),
            fence: None,
        };
        let client = Client::connect(vec!["a:1".into(), "b:1".into()], ClientOptions::default()).unwrap();
        let (outbox, delivered) = mpsc::unbounded_channel();
        let mut driver = Driver::new(client, Arc::new(shared), mpsc::unbounded_channel().1, outbox);
        (0..2).filter(|_| has_sessions).for_each(|partition| driver.on_session(partition, Ok(session(0))));
        Bench { driver, delivered }
    }

    fn give(&self, partition: u32, records: usize) {
        (0..records).for_each(|_| _ = self.driver.shared.put(partition, RecordRef::default(), None, 1).unwrap());
    }

    /// Gives so many records, and sends what may go once any pause is over. Returns the time of that.
    fn send(&mut self, partition: u32, records: usize) -> Instant {
        self.give(partition, records);
        let now = self.driver.lanes[partition as usize].retry_at.unwrap_or_else(Instant::now);
        self.driver.fill(partition, now);
        self.driver.send(partition, now);
        now
    }

    /// Answers the batch at this position of the first partition, and so many behind it.
    fn answer(&mut self, position: usize, more: u32, answer: Answer) {
        let Pending { number, place: first, .. } = self.lane().queue[position];
        self.driver.on_answer(wire::AppendStreamResponse { number, first, more, outcome: Some(answer) });
    }

    fn lane(&self) -> &Lane {
        &self.driver.lanes[0]
    }

    fn learn(&self, partition: u32, address: &str) {
        let leader = Leader { node: NodeId(2), term: Term(1), address: address.into() };
        self.driver.client.shared.connections.learn_leader("t", partition, &leader);
    }

    /// How many batches are out, and where.
    fn out(&self, partition: usize) -> (usize, &str) {
        let lane = &self.driver.lanes[partition];
        (lane.sent, lane.link.map_or("", |link| self.driver.links[&link].address.as_str()))
    }

    /// Which batches an earlier try may have appended.
    fn open(&self) -> Vec<bool> {
        self.lane().queue.iter().map(|pending| pending.open).collect()
    }

    fn results(&mut self) -> Vec<Result<Receipt, ClientError>> {
        let all = std::iter::from_fn(|| self.delivered.try_recv().ok()).flat_map(|delivered| delivered.deliveries);
        all.map(|delivery| delivery.result).collect()
    }

    fn offsets(&mut self) -> Vec<Result<u64, Outcome>> {
        self.results().into_iter().map(|it| it.map(|it| it.offset.0).map_err(|error| error.outcome())).collect()
    }
}

#[tokio::test]
async fn a_receipt_covers_batches_of_one_request_and_one_out_of_order_covers_none() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    bench.send(0, 3);
    bench.send(0, 2);
    bench.answer(0, 0, receipt(40, 1, ""));
    bench.answer(0, 9, receipt(50, 2, ""));
    assert_eq!((bench.offsets(), bench.out(0)), (vec![Ok(40), Ok(50), Ok(51)], (2, "a:1")));
    bench.answer(1, 0, receipt(60, 1, ""));
    assert_eq!((bench.offsets(), bench.out(0), bench.open()), (vec![], (0, ""), vec![true, true]));
}

#[tokio::test]
async fn a_leader_that_a_receipt_names_is_followed_once_nothing_is_out() {
    for (leader, meanwhile) in [("a:1", 2), ("b:1", 1)] {
        let mut bench = Bench::new(SessionChoice::Anonymous);
        bench.send(0, 2);
        bench.answer(0, 0, receipt(0, 1, leader));
        bench.send(0, 1);
        assert_eq!(bench.out(0), (meanwhile, "a:1"));
        bench.answer(0, 0, receipt(1, 1, ""));
        bench.send(0, 0);
        assert_eq!(bench.out(0), (1, leader));
        assert_eq!(bench.driver.client.shared.connections.leader_of("t", 0).as_deref(), Some(leader));
    }
}

#[tokio::test]
async fn partitions_of_one_leader_share_a_stream_and_keep_to_it_while_batches_are_out() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    (0..2).for_each(|partition| _ = bench.send(partition, 1));
    (0..2).for_each(|partition| bench.learn(partition, "b:1"));
    bench.send(0, 1);
    assert_eq!((bench.out(0), bench.out(1), bench.driver.links.len()), ((2, "a:1"), (1, "a:1"), 1));
}

#[tokio::test]
async fn only_the_first_refusal_that_names_another_leader_is_followed_without_a_pause() {
    for (leader, is_shunned, refusals, pauses, next) in [
        ("b:1", false, 1, false, "b:1"),
        ("b:1", false, 2, true, "b:1"),
        ("b:1", true, 1, true, "a:1"),
        ("a:1", false, 1, true, "a:1"),
        ("", false, 1, true, "a:1"),
    ] {
        let (bench, began, refused, retry_at) = within_a_moment(|| {
            let mut bench = Bench::new(SessionChoice::Anonymous);
            bench.send(0, 1);
            if refusals == 2 {
                bench.answer(0, 0, not_now(""));
                bench.send(0, 0);
            }
            if is_shunned {
                bench.driver.client.shared.connections.shun(leader);
            }
            let began = Instant::now();
            bench.answer(0, 0, not_now(leader));
            let (refused, retry_at) = (Instant::now(), bench.lane().retry_at.unwrap());
            bench.driver.send(0, retry_at - Duration::from_nanos(1));
            assert_eq!(bench.out(0), (0, ""));
            bench.send(0, 0);
            (bench, began, refused, retry_at)
        });
        assert!(if pauses { retry_at >= began + Duration::from_millis(5) } else { retry_at <= refused }, "{leader}");
        assert_eq!((bench.out(0), bench.open()), ((1, next), vec![false]));
    }
}

#[tokio::test]
async fn a_named_leader_goes_before_a_known_one_unless_it_has_failed_meanwhile() {
    for (has_failed, next) in [(false, "b:1"), (true, "c:1")] {
        let bench = within_a_moment(|| {
            let mut bench = Bench::new(SessionChoice::Anonymous);
            bench.send(0, 1);
            bench.answer(0, 0, not_now("b:1"));
            let connections = &bench.driver.client.shared.connections;
            assert_eq!(connections.leader_of("t", 0).as_deref(), Some("b:1"));
            connections.learn_leader("t", 0, &Leader { node: NodeId(3), term: Term(6), address: "c:1".into() });
            if has_failed {
                connections.shun("b:1");
            }
            bench.send(0, 0);
            bench
        });
        assert_eq!(bench.out(0), (1, next));
    }
}

#[tokio::test]
async fn a_refusal_leaves_open_the_other_batches_that_were_out_and_fails_only_the_first() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    let fenced = |outcome| refusal(wire::Reason::Fenced, outcome, "");
    bench.send(0, 3);
    bench.give(0, 1);
    bench.driver.fill(0, Instant::now());
    bench.answer(1, 0, fenced(wire::Outcome::DidNotHappen));
    assert_eq!((bench.offsets(), bench.out(0), bench.open()), (vec![], (0, ""), vec![true, false, true, false]));

    bench.answer(0, 0, fenced(wire::Outcome::DidNotHappen));
    bench.answer(1, 0, fenced(wire::Outcome::MayHaveHappened));
    assert_eq!((bench.offsets(), bench.open()), (vec![], vec![true, true, true, false]), "these are of the last try");

    bench.driver.fail(0, ClientError::Closed);
    let open = Err(MayHaveHappened);
    assert_eq!(bench.offsets(), [open, open, open, Err(DidNotHappen)], "the last one was never out");
    assert_eq!((bench.driver.shared.unresolved.load(Ordering::Acquire), bench.out(0).0), (0, 0));
}

#[tokio::test]
async fn a_gap_that_sixteen_tries_do_not_close_is_a_failure() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    bench.give(0, 1);
    for _ in 0..=16 {
        assert_eq!(bench.offsets(), []);
        bench.send(0, 0);
        bench.answer(0, 0, refusal(wire::Reason::SequenceGap, wire::Outcome::DidNotHappen, ""));
    }
    assert_eq!(bench.offsets(), [Err(DidNotHappen)]);
}

#[tokio::test]
async fn a_stream_that_ends_fails_only_what_was_out_on_it_and_can_not_be_sent_again() {
    use SessionChoice::{Anonymous, Off};
    let (broken, down) =
        (ClientError::broken("a:1", "reset", MayHaveHappened), ClientError::Unreachable { tried: vec![] });
    let denied = ClientError::refusal(Reason::InvalidArgument, "no".into(), 0, 0);
    for (session, error, is_out, delivered, open) in [
        (Anonymous, &broken, true, vec![], vec![true]),
        (Anonymous, &down, true, vec![], vec![false]),
        (Off, &down, true, vec![], vec![false]),
        (Off, &broken, true, vec![Err(MayHaveHappened)], vec![]),
        (Anonymous, &denied, true, vec![Err(DidNotHappen)], vec![]),
        (Off, &broken, false, vec![Ok(40)], vec![]),
    ] {
        let mut bench = Bench::new(session);
        bench.learn(1, "c:1");
        (0..2).for_each(|partition| _ = bench.send(partition, 1));
        if !is_out {
            bench.answer(0, 0, receipt(40, 1, ""));
        }
        bench.driver.on_link_ended(bench.lane().link.unwrap(), "a:1", error);
        assert_eq!(bench.driver.shared.failed.get().is_some(), delivered.iter().any(Result::is_err), "{error}");
        assert_eq!((bench.offsets(), bench.open(), &bench.lane().last_failure), (delivered, open, &error.to_string()));
        assert_eq!((bench.out(0), bench.out(1), bench.driver.links.len()), ((0, ""), (1, "c:1"), 1));
        assert_eq!(bench.driver.client.shared.connections.any_server(None), "b:1");
    }
}

#[tokio::test]
async fn a_leader_is_asked_about_after_a_second_of_silence_and_in_a_session_left_after_four() {
    for (session, out, open) in [(SessionChoice::Anonymous, (0, ""), true), (SessionChoice::Off, (1, "a:1"), false)] {
        let mut bench = Bench::new(session);
        let (sent, before) = (bench.send(0, 1), tasks());
        for (ms, stalls, asking) in [(999, 0, 0), (1_000, 1, 1), (1_999, 1, 1), (2_000, 2, 1), (3_000, 3, 1)] {
            bench.driver.look_for_silence(0, sent + Duration::from_millis(ms));
            assert_eq!((bench.lane().stalls, tasks() - before, bench.out(0)), (stalls, asking, (1, "a:1")), "{ms}");
        }
        bench.driver.on_described(&Err(ClientError::Closed));
        bench.driver.look_for_silence(0, sent + Duration::from_secs(4));
        assert_eq!((bench.out(0), bench.open(), tasks() - before), (out, vec![open], 2));
        assert_eq!(bench.lane().last_failure, "a:1 did not respond");
    }
}

#[tokio::test]
async fn a_silent_leader_is_passed_over_and_an_idle_one_is_not_silent() {
    for is_idle in [false, true] {
        let seen = within_a_moment(|| {
            let mut bench = Bench::new(SessionChoice::Anonymous);
            bench.send(0, 1);
            if is_idle {
                bench.answer(0, 0, receipt(0, 1, ""));
            }
            bench.driver.look_for_silence(0, Instant::now() + HOUR);
            let connections = &bench.driver.client.shared.connections;
            let is_shunned = connections.is_shunned("a:1");
            connections.shun("b:1"); // so that the turn alone decides
            (is_shunned, connections.any_server(None))
        });
        assert_eq!(seen, (!is_idle, if is_idle { "a:1" } else { "b:1" }.to_owned()));
    }
}

#[tokio::test]
async fn only_a_partition_that_waits_for_a_silent_server_leaves_it_for_another_leader() {
    let topic = Ok(Topic::from(wire::Topic::default()));
    for (leader, stalls, described, leaves) in [
        ("b:1", 1, &topic, true),
        ("a:1", 1, &topic, false),
        ("b:1", 0, &topic, false),
        ("b:1", 1, &Err(ClientError::Closed), false),
    ] {
        let mut bench = Bench::new(SessionChoice::Anonymous);
        bench.send(0, 1);
        bench.driver.lanes[0].stalls = stalls;
        bench.learn(0, leader);
        bench.driver.on_described(described);
        assert_eq!((bench.out(0).0 == 0, bench.open()), (leaves, vec![leaves]), "{leader}, {stalls}");
    }
}

#[tokio::test]
async fn a_batch_that_was_only_refused_until_its_deadline_did_not_happen() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    let sent = bench.send(0, 1);
    assert_eq!(bench.lane().queue[0].deadline, bench.lane().queue[0].since + HOUR);
    bench.answer(0, 0, not_now(""));
    bench.driver.lanes[0].queue[0].deadline = sent;
    bench.driver.pump(0);
    let error = bench.results().remove(0).unwrap_err();
    let words = "no answer within 3600000 ms; the last failure was: refused";
    assert_eq!((&*error.to_string(), error.outcome()), (words, DidNotHappen));
}

#[tokio::test]
async fn behind_a_failure_other_partitions_finish_what_is_out_before_they_give_up_what_waits() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    bench.send(0, 1);
    bench.give(0, 2);
    bench.driver.fail(1, ClientError::Closed);
    bench.driver.pump(0);
    assert_eq!((bench.offsets(), bench.out(0)), (vec![], (1, "a:1")));
    bench.answer(0, 0, receipt(40, 1, ""));
    let (answer, mut session) = oneshot::channel();
    bench.driver.on_command(ProducerRequest::OpenSession { partition: 0, answer });
    bench.driver.pump(0);
    assert_eq!(bench.offsets(), [Ok(40), Err(DidNotHappen), Err(DidNotHappen)]);
    assert!(
        matches!(session.try_recv(), Ok(Err(ClientError::AfterFailure { first, .. })) if first == "the producer, subscription or stream is closed")
    );
}

#[tokio::test]
async fn a_session_is_used_up_to_its_last_sequence_and_replaced_when_a_record_waits_and_none_is_out() {
    let last = 2_147_383_647;
    let is_open = |bench: &Bench| matches!(bench.lane().session, SessionState::Open(_));
    let mut bench = Bench::new(SessionChoice::Anonymous);
    bench.driver.on_session(0, Ok(session(last)));
    bench.send(0, 2);
    assert_eq!((bench.out(0).0, is_open(&bench)), (1, true));
    bench.answer(0, 0, receipt(0, 1, ""));
    bench.send(0, 0);
    assert_eq!((bench.out(0).0, is_open(&bench)), (0, false));

    let mut bench = Bench::new(SessionChoice::Named("s".into()));
    bench.driver.on_session(0, Ok(session(last + 1)));
    bench.send(0, 0);
    assert!(bench.driver.shared.failed.get().is_none());
    bench.send(0, 1);
    let failure = bench.driver.shared.failed.get().unwrap();
    assert_eq!(failure.to_string(), "producer session \"s\" has appended 2147383648 records; use another name");
    assert!(matches!(failure, ClientError::Refused { wanted: 2_147_383_648, limit: 2_147_383_647, .. }));

    let mut bench = Bench::new(SessionChoice::Off);
    bench.driver.lanes[0].next_sequence = u64::from(u32::MAX);
    bench.send(0, 1);
    assert_eq!(bench.out(0).0, 1, "without a session there is no bound");
}

#[tokio::test]
async fn a_session_is_opened_once_when_it_is_wanted_and_a_stale_one_stays_while_its_batches_are_out() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    bench.driver.on_session(0, Ok(Session { expires_after_ms: 2, ..session(0) }));
    let is_open = |bench: &mut Bench| {
        let before = tasks();
        (bench.driver.session_is_open(0, Instant::now() + HOUR), tasks() - before)
    };
    assert_eq!(is_open(&mut bench), (true, 0), "nothing waits");
    bench.send(0, 1);
    bench.give(0, 1);
    assert_eq!(is_open(&mut bench), (true, 0));
    bench.answer(0, 0, receipt(0, 1, ""));
    assert_eq!([is_open(&mut bench), is_open(&mut bench)], [(false, 1), (false, 0)]);

    let invalid = ClientError::BadAnswer { address: "a:1".into(), what: "no epoch".into(), outcome: MayHaveHappened };
    bench.driver.on_session(0, Err(invalid));
    assert_eq!(bench.driver.shared.failed.get().map(ClientError::outcome), Some(DidNotHappen), "no record was sent");
}

#[tokio::test]
async fn a_partition_has_one_timer_for_the_first_of_linger_silence_pause_and_deadline() {
    let (linger, timeout) = (HOUR, 3 * HOUR);
    let mut bench = Bench::with(ProducerOptions { linger, timeout, in_flight_batches: 1, ..Default::default() });
    let timers = |bench: &mut Bench| {
        (bench.driver.timers, bench.driver.lanes[0].timer) = Default::default(); // the previous one has fired
        bench.driver.set_timer(0, Instant::now());
        Vec::from_iter(bench.driver.timers.iter().map(|(at, _)| *at))
    };
    bench.give(0, 1);
    let since = bench.driver.shared.waiting_since(0).unwrap();
    assert_eq!(timers(&mut bench), [since + linger]);
    bench.driver.on_timers();
    assert_eq!(bench.driver.timers.len(), 1, "it is not due");

    for (now, batches) in [(since + linger - Duration::from_nanos(1), 0), (since + linger, 1)] {
        bench.driver.fill(0, now);
        assert_eq!(bench.lane().queue.len(), batches);
    }
    bench.give(0, 1);
    assert_eq!(timers(&mut bench), [since + timeout], "there is no room for the second");
    bench.driver.send(0, since + linger);
    assert_eq!(timers(&mut bench), [since + linger + Duration::from_secs(1)]);
    bench.answer(0, 0, not_now(""));
    assert_eq!(timers(&mut bench), [bench.lane().retry_at.unwrap()]);
    bench.driver.fail(0, ClientError::Closed);
    assert_eq!(timers(&mut bench), []);
}

#[tokio::test]
async fn a_record_is_charged_with_key_value_and_headers() {
    let shared = Bench::new(SessionChoice::Off).driver.shared;
    let charge = |value: usize| {
        let (value, headers) = (vec![0; value], [("name", Some(&b"bytes"[..])), ("no", None)]);
        let record = RecordRef { key: Some(b"key"), value: Some(&value), headers: &headers, ..RecordRef::default() };
        shared.charge_of(&record).map_err(|error| error.to_string())
    };
    let refused = "the record needs a batch of 1033 bytes; topic t allows 1000";
    assert_eq!([0, 966, 967].map(charge), [Ok(66), Ok(1_032), Err(refused.into())]);
}

#[tokio::test]
async fn whatever_takes_batches_back_has_their_partition_looked_at() {
    let events: [fn(&mut Bench); 4] = [
        |bench| bench.driver.look_for_silence(0, Instant::now() + HOUR),
        |bench| bench.driver.on_described(&Ok(Topic::from(wire::Topic::default()))),
        |bench| bench.driver.on_link_ended(1, "a:1", &ClientError::Unreachable { tried: vec![] }),
        |bench| bench.answer(0, 0, not_now("")),
    ];
    for event in events {
        let mut bench = Bench::new(SessionChoice::Anonymous);
        bench.send(0, 1);
        bench.learn(0, "b:1");
        (bench.driver.lanes[0].stalls, bench.driver.lanes[0].dirty) = (3, false);
        bench.driver.dirty.clear();
        event(&mut bench);
        assert_eq!((bench.out(0), bench.lane().stalls, &*bench.driver.dirty), ((0, ""), 0, &[0][..]));
    }
}

#[tokio::test]
async fn an_acknowledgement_ends_the_run_of_failures() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    bench.send(0, 1);
    bench.answer(0, 0, not_now(""));
    bench.send(0, 0);
    assert_eq!(bench.lane().backoff.tries(), 1);
    bench.answer(0, 0, receipt(0, 1, ""));
    assert_eq!(bench.lane().backoff.tries(), 0);
}

#[tokio::test]
async fn a_batch_is_full_by_bytes_or_records_and_the_driver_is_told_once_of_each_new_or_full_one() {
    // A batch's header has 61 bytes, and each of these records 7.
    for (batch_bytes, batch_records, expected) in [
        (75, 100, [(true, 0), (false, 0), (true, 1), (false, 1)]),
        (1_000, 3, [(true, 0), (false, 0), (true, 1), (true, 1)]),
    ] {
        let shared = Bench::with(ProducerOptions { batch_bytes, batch_records, ..Default::default() }).driver.shared;
        let put = |partition| shared.put(partition, RecordRef::default(), None, 1).unwrap();
        let put_and_look = |()| {
            let tells = put(0);
            shared.look(0);
            (tells, shared.partition_for(None))
        };
        assert_eq!([(); 4].map(put_and_look), expected);
        let first_began = shared.filling(0).full[0].since;
        assert_eq!(shared.waiting_since(0), Some(first_began));
        shared.take(0, None).unwrap();
        shared.take(0, None).unwrap();
        assert_eq!(shared.partition_for(None), 1, "the batches of another partition do not move records without a key");
        assert_eq!([(); 4].map(|()| put(1)), [true, false, false, false]);
    }
}

#[tokio::test]
async fn a_partition_has_no_session_until_a_record_or_a_caller_asks_for_one() {
    let wishes: [fn(&mut Bench); 2] =
        [|bench| bench.give(0, 1), |bench| bench.driver.lanes[0].openers.push(oneshot::channel().0)];
    for wish in wishes {
        let (mut bench, before) = (Bench::new(SessionChoice::Named("s".into())), tasks());
        bench.driver.lanes[0].session = SessionState::Closed;
        assert_eq!((bench.driver.session_is_open(0, Instant::now()), tasks() - before), (false, 0));
        wish(&mut bench);
        assert_eq!((bench.driver.session_is_open(0, Instant::now()), tasks() - before), (false, 1));
    }
}

#[tokio::test]
async fn a_record_waits_for_its_session_and_the_driver_is_told_of_the_next_one_once_it_has_looked() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    bench.driver.lanes[0].session = SessionState::Closed;
    for _ in 0..2 {
        assert!(bench.driver.shared.put(0, RecordRef::default(), None, 1).unwrap());
        bench.driver.pump(0);
        assert_eq!((bench.lane().queue.len(), bench.out(0)), (0, (0, "")));
    }
    bench.driver.on_session(0, Ok(session(0)));
    bench.driver.pump(0);
    assert_eq!(bench.out(0), (2, "a:1"));
}

#[tokio::test]
async fn a_timer_is_replaced_only_by_an_earlier_one() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    let sent = bench.send(0, 1);
    for (deadline_ms, timer_ms) in [(200, 200), (300, 200), (100, 100)] {
        bench.driver.lanes[0].queue[0].deadline = sent + Duration::from_millis(deadline_ms);
        bench.driver.set_timer(0, sent);
        assert_eq!(Vec::from_iter(bench.driver.timers.iter().copied()), [(sent + Duration::from_millis(timer_ms), 0)]);
    }
}

#[tokio::test]
async fn a_timer_that_has_run_out_can_be_set_again_and_a_failure_leaves_none() {
    let mut bench = Bench::new(SessionChoice::Anonymous);
    let sent = bench.send(0, 1);
    bench.driver.lanes[0].queue[0].deadline = sent;
    for _ in 0..2 {
        bench.driver.set_timer(0, sent);
        assert_eq!(Vec::from_iter(bench.driver.timers.iter().copied()), [(sent, 0)]);
        bench.driver.on_timers();
        assert!(bench.driver.timers.is_empty());
    }
    bench.driver.fail(0, ClientError::Closed);
    bench.driver.set_timer(0, sent);
    assert!(bench.driver.timers.is_empty());
}

#[tokio::test]
async fn records_without_a_key_stay_with_their_partition_until_its_batch_is_taken() {
    let bench = Bench::with(ProducerOptions::default());
    let (shared, before) = (&bench.driver.shared, Instant::now() - Duration::from_millis(1));
    bench.give(0, 1);
    for (ripe, expected) in [(Some(before), (false, 0)), (None, (true, 1))] {
        assert_eq!((shared.take(0, ripe).is_some(), shared.partition_for(None)), expected);
    }
}

#[tokio::test]
async fn records_wait_out_an_outage_for_their_session_until_their_timeout() {
    let outage = || ClientError::Unreachable { tried: vec![("a:1".into(), "connection refused".into())] };
    for (timeout, error, fails) in
        [(HOUR, outage(), false), (Duration::ZERO, outage(), true), (HOUR, ClientError::Closed, true)]
    {
        let mut bench = Bench::with(ProducerOptions { timeout, batch_records: 1, ..ProducerOptions::default() });
        bench.give(0, 1);
        bench.driver.on_session(0, Err(error));
        let before = tasks();
        bench.driver.pump(0);
        assert_eq!(bench.delivered.try_recv().is_ok(), fails);
        assert_eq!(tasks() > before, !fails, "it asks for the session again");
    }
}

#[tokio::test]
async fn a_batch_does_not_time_out_while_those_ahead_of_it_are_acknowledged() {
    for is_retry in [false, true] {
        let mut bench = Bench::new(SessionChoice::Anonymous);
        bench.send(0, 2);
        let sent = bench.send(1, 1);
        bench.driver.lanes[0].queue[1].deadline = sent;
        let behind = &mut bench.driver.lanes[1];
        (behind.queue[0].deadline, behind.queue[0].open, behind.silent_since) = (sent, is_retry, Some(sent - STALL));
        bench.answer(0, 0, receipt(0, 1, ""));
        bench.driver.look_for_silence(1, sent);
        let has_restarted = [0, 1].map(|partition| bench.driver.lanes[partition].queue[0].deadline > sent);
        assert_eq!(has_restarted, [true, !is_retry]);
    }
}
