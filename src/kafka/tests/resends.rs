//! After a write that may have been applied, no client resends it unless it would do so with Kafka too, and none takes it
//! for not written.
//!
//! The rules are those of the clients' sources, and Kafka's answers those of Kafka 4.3.

use crate::errors::*;
use crate::messages::ProduceTopic;
use crate::one_address::Topic;
use balsa_common::ids::{LogIndex, Term};
use balsa_group::driver::CommandError;
use balsa_group::effects::ProposeError;
use balsa_server::service::consumers::GroupError;
use balsa_server::service::{Cause, ServiceError};

/// Java's producer, librdkafka, kafka-python, aiokafka, franz-go, sarama and kafkajs resend a batch after these codes, and
/// after a closed connection, with or without idempotence.
const PRODUCERS_RESEND: [i16; 7] = [3, 5, 6, 7, 19, 20, 56];
/// After any other code librdkafka and franz-go take a batch for not written.
const POSSIBLY_WRITTEN: [i16; 2] = [7, 20];
/// Java's consumer resends an offset commit after these.
const CONSUMERS_RESEND: [i16; 5] = [3, 7, 14, 15, 16];
/// Java's admin client, sarama or kafkajs resend the creation or deletion of a topic after these.
const ADMINS_RESEND: [i16; 3] = [3, 41, 89];

/// An event, Balsa's error, and Kafka's answers to a producer and to an offset commit.
fn unknown_outcomes() -> [(&'static str, ServiceError, i16, i16); 3] {
    let of_command = |source| Cause::Command { what: String::new(), source }.into();
    let deposed = ProposeError::LostLeadership { index: LogIndex(1), term: Term(1), leader: None };
    let unknown = Cause::Unknown { what: String::new(), reason: String::new(), missing: Vec::new() };
    [
        ("no majority answers in time", unknown.into(), 7, 15),
        ("the leader is deposed", of_command(deposed.into()), 6, 16),
        ("the node stops", of_command(CommandError::ShuttingDown { handed_over: true }), 6, 16),
    ]
}

#[test]
fn no_client_resends_a_write_that_may_have_happened_unless_it_does_so_with_kafka() {
    for (event, error, kafkas_produce, kafkas_commit) in unknown_outcomes() {
        assert!(!ADMINS_RESEND.contains(&code_of(&error)), "{event}");
        let produce = code_of_produced(&error);
        assert!(!PRODUCERS_RESEND.contains(&produce) || PRODUCERS_RESEND.contains(&kafkas_produce), "{event}");
        let commit = code_of_commit(&GroupError::Service(error));
        assert!(!CONSUMERS_RESEND.contains(&commit) || CONSUMERS_RESEND.contains(&kafkas_commit), "{event}");
    }
}

#[test]
fn no_producer_takes_a_batch_that_may_have_been_appended_for_not_written() {
    for (event, error, ..) in unknown_outcomes() {
        assert!(POSSIBLY_WRITTEN.contains(&code_of_produced(&error)), "{event}");
    }
    let forwarded_and_lost = ProduceTopic::refused(0);
    assert!(POSSIBLY_WRITTEN.contains(&forwarded_and_lost.error_code));
}
