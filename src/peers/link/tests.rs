//! What the dialing end sends, when it leaves a connection, what it tells the driver and the log, and when it tries again.

use super::*;
use crate::outbox::weight_of;
use crate::tests::by_hand::{at, message, poll, stream, undisturbed, Node, DEADLINE, NO_URL, TWO};
use crate::PeerAddress;
use balsa_common::ids::{NodeId, Revision, TimestampMs};
use std::future::Future;

/// The other end of a connection.
struct Far {
    frames: mpsc::Receiver<wire::LinkFrame>,
    replies: mpsc::UnboundedSender<wire::LinkReply>,
}

/// Node 1 and its link to node 2.
fn link() -> (Node, Link) {
    let (node, ends) = Node::start();
    let link = Link::new(node.shared.clone(), node.other.clone(), ends.mailbox);
    (node, link)
}

fn connection() -> (Connection, Far) {
    let ((frames, sent), (replier, replies)) = (mpsc::channel(1), stream());
    let (address, incarnation, level) = (NO_URL.into(), Some(Incarnation([2; 16])), Level(2));
    (Connection { frames, replies, boot: 1, address, incarnation, level }, Far { frames: sent, replies: replier })
}

impl Far {
    fn reply(&self, reply: Reply) {
        self.replies.send(wire::LinkReply { reply: Some(reply) }).unwrap();
    }

    /// All that the link sends before it waits.
    fn batches(&mut self, carrying: &mut (impl Future + Unpin)) -> Vec<wire::Batch> {
        let next = || {
            assert!(poll(carrying).is_none(), "the link stands");
            let Some(Frame::Batch(batch)) = self.frames.try_recv().ok()?.frame else { panic!("batches come") };
            Some(batch)
        };
        std::iter::from_fn(next).take(99).collect()
    }

    /// The same, as the groups of the messages.
    fn groups(&mut self, carrying: &mut (impl Future + Unpin)) -> Vec<Vec<u64>> {
        let groups = |batch: wire::Batch| batch.messages.iter().map(|message| message.group).collect();
        self.batches(carrying).into_iter().map(groups).collect()
    }
}

fn words(end: End) -> String {
    match end {
        End::Broken(reason) => reason,
        End::Changed => "changed".to_owned(),
        End::DirectPathWorks => "direct".to_owned(),
        End::Stopping => "stopping".to_owned(),
    }
}

/// An address of ours at which nobody listens, for as long as the socket lives.
fn deaf() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

/// Runs the link until `look` finds something.
async fn run_until(link: &mut Link, look: impl Future) {
    tokio::select! {
        biased;
        found = tokio::time::timeout(DEADLINE, look) => assert!(found.is_ok()),
        () = link.run() => panic!("it goes on"),
    }
}

#[test]
fn silence_counts_from_the_last_batch_that_was_taken_or_the_first_that_waits() {
    let (mut window, began) = (Window::new(None), Instant::now());
    let at = |second| began + Duration::from_secs(second);
    window.sent(1, false, at(1));
    window.sent(1, false, at(2));
    assert_eq!(window.silence(at(9)).as_secs(), 8);
    assert!(window.taken(1, at(3)) && window.taken(1, at(4)));
    assert_eq!(window.silence(at(9)).as_secs(), 6, "the same word twice is no progress");
    assert!(window.taken(2, at(5)));
    window.sent(1, false, at(8));
    assert_eq!(window.silence(at(9)).as_secs(), 1);
}

#[tokio::test]
async fn a_batch_tells_of_its_sender_and_holds_a_megabyte_and_a_beat_is_an_empty_one() {
    let ((node, mut link), (connection, mut far)) = (link(), connection());
    let mut carrying = pin!(link.carry(connection));
    assert_eq!(far.batches(&mut carrying), []);
    node.peers.set_local_report(TimestampMs(77), 900, true);
    node.peers.set_spare_bytes(50);
    node.peers.beat();
    let beat = wire::Batch {
        messages: Vec::new(),
        clock_ms: 77,
        free_bytes: 950,
        reserve_reached: true,
        ..Default::default()
    };
    assert_eq!(far.batches(&mut carrying), [beat]);

    let half = (512 << 10) - weight_of(&[message(0, 0)]);
    (1..=4).for_each(|group| node.peers.send(TWO, vec![message(group, half + usize::from(group == 4))]));
    node.peers.send(NodeId(3), vec![message(5, 0)]);
    assert_eq!(far.groups(&mut carrying), [vec![1, 2], vec![3], vec![4]]);
    assert_eq!((node.peers.status()[0].queued_bytes, node.peers.status()[0].dropped_messages), (0, 0));
}

#[tokio::test]
async fn messages_wait_while_64_batches_or_four_megabytes_are_on_their_way() {
    for (batches, bytes) in [(64, 0), (4, 1 << 20)] {
        let ((node, mut link), (connection, mut far)) = (link(), connection());
        let mut carrying = pin!(link.carry(connection));
        for group in 0..batches + 2 {
            node.peers.send(TWO, vec![message(group, if group < batches { bytes } else { 0 })]);
            assert_eq!(far.groups(&mut carrying), Vec::from_iter((group < batches).then(|| vec![group])));
        }
        far.reply(Reply::Received(1));
        assert_eq!(far.groups(&mut carrying), [[batches, batches + 1]]);
    }
}

#[tokio::test]
async fn a_connection_breaks_with_a_reply_that_makes_no_sense_and_was_good_if_a_batch_was_taken() {
    for (replies, reason, is_proven) in [
        (vec![], "closed by the peer", false),
        (vec![Reply::Hello(wire::Hello::default())], "received an unexpected reply", false),
        (vec![Reply::Received(2)], "2 batches acknowledged, fewer were sent", false),
        (vec![Reply::Received(1)], "closed by the peer", true),
    ] {
        let ended = undisturbed(async || {
            let ((node, link), (connection, mut far)) = (link(), connection());
            let mut link = Link { proven: true, ..link };
            let mut carrying = Box::pin(link.carry(connection));
            node.peers.beat();
            far.batches(&mut carrying);
            replies.iter().for_each(|reply| far.reply(reply.clone()));
            drop(far);
            let end = poll(&mut carrying).map(words);
            drop(carrying);
            (end, link.proven)
        });
        assert_eq!(ended.await, (Some(reason.to_owned()), is_proven));
    }
}

#[tokio::test]
async fn a_connection_is_left_once_the_catalog_has_its_peer_elsewhere_or_wants_another_one() {
    for (said, known, is_left) in [
        (None, None, true),
        (None, Some(at(2, "moved")), true),
        (None, Some(at(9, NO_URL)), true),
        (None, Some(PeerAddress { level: Level(3), ..at(2, NO_URL) }), true),
        (None, Some(PeerAddress { level: Level(1), ..at(2, NO_URL) }), false),
        (Some("moved"), Some(at(2, NO_URL)), false),
        (Some(NO_URL), Some(at(2, "moved")), false),
    ] {
        let ((node, mut link), (connection, mut far)) = (link(), connection());
        let mut carrying = pin!(link.carry(connection));
        far.batches(&mut carrying);
        said.into_iter().for_each(|said| node.other.hear(said.to_owned()));
        node.learn(known.clone());
        assert_eq!(poll(&mut carrying).map(words).as_deref(), is_left.then_some("changed"), "{said:?}, {known:?}");
    }
}

#[tokio::test]
async fn a_link_that_stops_sends_all_that_waits_and_ends_when_the_other_side_has_taken_it() {
    for is_taken in [true, false] {
        let ((node, mut link), (connection, mut far)) = (link(), connection());
        let mut carrying = pin!(link.carry(connection));
        (1..=3).for_each(|group| node.peers.send(TWO, vec![message(group, 600 << 10)]));
        node.peers.life.stage.send_replace(Stage::Flushing);
        if is_taken {
            assert_eq!(far.groups(&mut carrying), [[1], [2], [3]]);
            far.reply(Reply::Received(3));
            assert!(far.frames.is_closed() && poll(&mut carrying).is_none());
            drop(far.replies);
        } else {
            far.frames.close();
        }
        assert_eq!(poll(&mut carrying).map(words).as_deref(), Some("stopping"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_takes_nothing_is_lost_after_a_second_and_its_stream_is_given_up_after_two() {
    let ((mut node, mut link), (connection, _far), began) = (link(), connection(), Instant::now());
    node.peers.beat();
    let lost = async {
        let _ = node.other.up.subscribe().wait_for(Option::is_none).await;
        began.elapsed()
    };
    let end = {
        let mut carrying = pin!(tokio::time::timeout(DEADLINE, link.carry(connection)));
        tokio::select! {
            biased;
            end = &mut carrying => end,
            after = lost => {
                assert!(after.as_millis() >= 1_000, "{after:?}");
                carrying.await
            }
        }
    };
    assert!(
        words(end.unwrap()).starts_with("the peer accepted no messages for ") && began.elapsed().as_millis() >= 2_000
    );
    assert_eq!(node.heard()[0], "2 up");
}

#[tokio::test]
async fn the_driver_and_the_log_hear_once_that_a_peer_is_up_or_lost_and_a_short_break_is_only_logged() {
    let (mut node, mut link) = link();
    let up = (vec!["2 up"], vec!["INFO node is connected peer=2"]);
    for (broke, boot, (heard, logged)) in [
        (None, None, (vec![], vec![])),
        (None, Some(1), up.clone()),
        (Some("reset"), Some(1), (vec![], vec!["INFO reconnected to a peer peer=2 reason=reset"])),
        (None, Some(1), (vec![], vec![])),
        (Some("reset"), Some(2), up.clone()),
        (Some("reset"), None, (vec!["2 lost"], vec!["WARN node is unreachable peer=2 reason=gone"])),
        (None, None, (vec![], vec![])),
        (None, Some(2), up.clone()),
    ] {
        link.broke = broke.map(String::from).or(link.broke);
        match boot {
            Some(boot) => link.connected(boot, &"there".into()).await,
            None => link.lost("gone").await,
        }
        assert_eq!(node.heard(), heard);
        assert_eq!(node.lines.take(), logged);
        assert_eq!(node.other.up.borrow().as_deref(), boot.map(|_| "there"));
    }
}

#[tokio::test]
async fn a_lost_peer_is_up_again_as_soon_as_it_takes_a_batch() {
    let ((mut node, mut link), (connection, mut far)) = (link(), connection());
    let mut carrying = pin!(link.carry(connection));
    node.peers.beat();
    far.batches(&mut carrying);
    // Both timers of the silence are due after a stall of two seconds. Then the stream is given up instead.
    tokio::select! {
        biased;
        end = &mut carrying => return assert!(words(end).starts_with("the peer accepted no messages")),
        lost = tokio::time::timeout(DEADLINE, node.peers.lost(TWO)) => lost.unwrap(),
    }
    far.reply(Reply::Received(1));
    far.batches(&mut carrying);
    assert_eq!(node.heard(), ["2 up", "2 lost", "2 up"]);
    assert_eq!(node.lines.take()[1], "WARN node is unreachable peer=2 reason=the peer accepts no messages");
}

#[tokio::test]
async fn why_there_is_no_link_is_logged_when_it_is_news() {
    let ((node, mut link), (_socket, deaf)) = (link(), deaf());
    let unreachable = async |address: &str| {
        let source = connect(address, None, DEADLINE).await.err().unwrap();
        ConnectError::Unreachable { address: address.to_owned(), source }
    };
    let starting = || ConnectError::NotReady { address: "a".into(), reason: "it starts".into() };
    let is_news = |link: &mut Link, errors: &[ConnectError]| {
        node.lines.take();
        link.failed(errors);
        node.lines.take().len() == 1
    };
    assert!(is_news(&mut link, &[unreachable(&deaf).await]), "it was never up");
    link.failed(&[starting(), ConnectError::TimedOut { address: "b".into(), limit: RECONNECT_TIMEOUT }]);
    let both =
        "INFO cannot connect to a peer yet peer=2 reason=a is not ready: it starts; b did not complete the handshake \
     within 300 ms";
    assert_eq!(node.lines.take(), [both]);
    assert_eq!([(); 2].map(|()| is_news(&mut link, &[starting()])), [true, false]);
    link.connected(1, &"a".into()).await;
    assert!(is_news(&mut link, &[starting()]), "it was up in between");

    link.connected(1, &"a".into()).await;
    link.lost("a is not ready: it starts").await;
    assert!(!is_news(&mut link, &[starting()]), "that was the reason of its loss");
    assert!(!is_news(&mut link, &[unreachable(&deaf).await]), "nobody listens where a node was lost");
    assert!(is_news(&mut link, &[unreachable(&deaf).await, unreachable(NO_URL).await]));
    assert!(!nobody_listens(&std::io::Error::from(std::io::ErrorKind::TimedOut)));
}

#[tokio::test]
async fn a_link_that_finds_nobody_drops_what_is_sent_and_tries_again_when_it_is_called_or_the_catalog_changes() {
    let (node, mut link) = link();
    let send = |count| node.peers.send(TWO, vec![message(1, 0); count]);
    let mut tries_after = |event: &dyn Fn()| {
        let before = link.backoff.tries();
        let mut running = Box::pin(link.run());
        assert!(poll(&mut running).is_none() && *node.other.tried.borrow());
        event();
        let has_ended = poll(&mut running).is_some();
        drop(running);
        (link.backoff.tries() - before, has_ended)
    };
    send(2);
    assert_eq!(tries_after(&|| assert_eq!(node.peers.status()[0].dropped_messages, 2)), (1, false));
    assert_eq!(tries_after(&|| send(3)), (1, false));
    assert_eq!((node.peers.status()[0].queued_bytes, node.peers.status()[0].dropped_messages), (0, 5));
    assert_eq!(tries_after(&|| node.other.dial_now.notify_one()), (2, false));
    assert_eq!(tries_after(&|| node.learn(Some(at(2, "no other url")))), (2, false));
    assert_eq!(tries_after(&|| node.other.hear("no third url".into())), (2, false));
    assert_eq!(tries_after(&|| node.other.hear("no third url".into())), (1, false));
    assert_eq!(tries_after(&|| _ = node.peers.life.stage.send_replace(Stage::Flushing)), (1, true));
    assert!(poll(&mut pin!(link.run())).is_some() && link.backoff.tries() == 10, "nobody is dialled any more");
}

#[tokio::test]
async fn a_peer_is_silent_if_it_accepts_connections_without_responding_and_not_if_it_refuses_them() {
    let ((_socket, stopped), frozen) = (deaf(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let (node, mut link) = link();
    for (address, is_silent) in [(stopped, false), (frozen.local_addr().unwrap().to_string(), true)] {
        node.learn(Some(at(2, &address)));
        let mut tried = node.other.tried.subscribe();
        run_until(&mut link, async {
            while tried.changed().await.is_ok() && node.peers.is_any_silent() != is_silent {}
        })
        .await;
    }
    node.learn(None);
    assert!(!node.peers.is_any_silent(), "it has left the cluster");
}

#[tokio::test]
async fn a_peer_that_left_the_catalog_is_not_dialled_and_is_new_to_the_driver_when_it_is_back() {
    let (mut node, mut link) = link();
    link.connected(1, &NO_URL.into()).await;
    node.learn(None);
    let mut target = Box::pin(link.target());
    assert!(poll(&mut target).is_none());
    node.learn(Some(at(2, "back")));
    assert_eq!(poll(&mut target).flatten().unwrap().addresses(), ["back"]);
    drop(target);
    link.connected(1, &"back".into()).await;
    assert_eq!(node.heard(), ["2 up", "2 up"]);
}

#[tokio::test]
async fn the_address_that_was_good_is_tried_first_and_the_first_failure_reports_the_peer_lost() {
    let attempts = undisturbed(async || {
        let ((mut node, mut link), (_two, there)) = (link(), Node::second().await);
        node.learn(Some(at(2, &there)));
        node.other.hear(NO_URL.to_owned());
        let (target, mut attempts) = (link.target().await.unwrap(), Vec::new());
        for _ in 0..2 {
            link.connected(1, &NO_URL.into()).await;
            let is_there = link.attempt(&target).await.is_ok_and(|connection| *connection.address == *there);
            attempts.push((is_there, node.heard().join(", ")));
        }
        attempts
    });
    assert_eq!(attempts.await, [(true, "2 up, 2 lost".to_owned()), (true, "2 up".to_owned())]);
}

#[tokio::test]
async fn a_refusal_that_needs_a_human_is_followed_by_the_longest_pause_and_a_dismissal_ends_the_node() {
    type Case = (fn(&Node, &Node), &'static str, bool, bool);
    let cases: [Case; 4] = [
        (|_, two| two.learn(Some(at(9, NO_URL))), "THERE rejected this node: given up: it was replaced", true, true),
        (|_, two| two.learn(None), "THERE rejected this node: node 1 is not a member of this cluster", true, false),
        (
            |_, two| two.peers.set_given_up(vec![[1; 16]]),
            "THERE rejected this node: given up: cluster 0707",
            true,
            true,
        ),
        (|one, _| one.learn(Some(at(9, NO_URL))), "this node rejected THERE: node 2 has directory id", false, false),
    ];
    for (spoil, reason, has_left, is_given_up) in cases {
        let (one, link, there) = undisturbed(async || {
            let ((one, mut link), (two, there)) = (link(), Node::second().await);
            spoil(&one, &two);
            let known = one.other.known.borrow().catalog.clone().unwrap();
            one.learn(Some(PeerAddress { address: there.clone(), ..known }));
            run_until(&mut link, one.other.tried.subscribe().wait_for(|tried| *tried)).await;
            (one, link, there)
        })
        .await;
        let logged = one.lines.take().concat().replace(&there, "THERE");
        assert!(logged.starts_with(&format!("INFO cannot connect to a peer yet peer=2 reason={reason}")), "{logged}");
        let outcome = (link.backoff.tries(), *one.shared.left.borrow(), one.peers.dismissal().is_some());
        assert_eq!(outcome, (0, has_left, is_given_up), "{reason}");
    }
}

#[tokio::test]
async fn a_good_connection_that_breaks_is_followed_by_an_attempt_at_once_and_any_other_by_a_pause() {
    for (batches, tries) in [(0, 4), (16, 0)] {
        let outcome = undisturbed(async || {
            let ((one, mut link), (mut two, there)) = (link(), Node::second().await);
            one.learn(Some(at(2, &there)));
            (0..3).for_each(|_| _ = link.backoff.next(0));
            let story = async {
                let mut up = one.other.up.subscribe();
                let _ = up.wait_for(Option::is_some).await;
                // Sixteen are acknowledged at once.
                for _ in 0..batches {
                    one.peers.beat();
                    two.events.recv().await;
                }
                two.other.incoming.send_modify(|count| *count += 1);
                let _ = up.wait_for(Option::is_none).await;
                one.other.dial_now.notify_one();
                let _ = up.wait_for(Option::is_some).await;
            };
            run_until(&mut link, story).await;
            let stands_again = "INFO reconnected to a peer peer=2 reason=closed by the peer";
            (link.backoff.tries(), one.lines.take().iter().any(|line| line == stands_again))
        });
        assert_eq!(outcome.await, (tries, true));
    }
}

#[tokio::test]
async fn a_link_that_the_catalog_has_ended_is_down() {
    let is_up = undisturbed(async || {
        let ((one, mut link), (_two, there)) = (link(), Node::second().await);
        one.learn(Some(at(2, &there)));
        let story = async {
            let _ = one.other.up.subscribe().wait_for(Option::is_some).await;
            one.peers.set_peers(Default::default(), Revision(11));
            tokio::task::yield_now().await;
        };
        run_until(&mut link, story).await;
        one.other.is_up()
    });
    assert!(!is_up.await);
}

#[tokio::test]
async fn a_peer_has_a_second_to_greet_and_less_right_after_a_break() {
    let (socket, mute) = deaf();
    let _accepts_nothing = socket.listen(9).unwrap();
    let attempt = async |reported| {
        let (node, link) = link();
        node.learn(Some(at(2, &mute)));
        let mut link = Link { reported, ..link };
        let target = link.target().await.unwrap();
        link.attempt(&target).await.err().unwrap()[0].to_string()
    };
    let late = |ms| format!("{mute} did not complete the handshake within {ms} ms");
    assert_eq!(futures::join!(attempt(Reported::Up { boot: 1 }), attempt(Reported::Lost)), (late(300), late(1_000)));
}
