//! Log lines about consumer groups: members joining and leaving, and the cause and end of each rebalance.

use slog::{info, warn, Logger};
use std::sync::Arc;

/// Something that happened in a group. Those that name a member make the others join again.
pub(super) enum Event {
    Came(Who),
    Left(Who),
    /// It said nothing for the time of its session.
    FellSilent(Who, u32),
    /// It may live, and did not take part in a rebalance in time.
    WasLate(Who),
    /// The member changed its subscription, or requested a new assignment.
    AskedAgain(Who),
    TopicMadeAgain,
    /// All have their partitions.
    Settled {
        generation: u32,
        members: usize,
    },
}

/// A member, as an operator finds its program.
pub(super) struct Who {
    pub member: Arc<str>,
    pub client: Arc<str>,
    pub host: Arc<str>,
}

impl Event {
    pub fn tell(&self, group: &str, log: &Logger) {
        let log = log.new(slog::o!("consumer_group" => group.to_owned()));
        match self {
            Event::Came(who) => info!(who.on(&log), "a consumer joined its group; rebalancing"),
            Event::Left(who) => info!(who.on(&log), "a consumer left its group"),
            Event::FellSilent(who, session_ms) => warn!(who.on(&log), "a consumer group has lost a member";
                "reason" => format!("no heartbeat for {session_ms} ms"),
                "advice" => "check that consumer; see `balsa manual troubleshooting/consumers-are-behind`"),
            Event::WasLate(who) => warn!(who.on(&log), "a consumer group has lost a member";
                "reason" => "it did not respond within the rebalance timeout",
                "advice" => "check that consumer's processing time between polls; see \
                             `balsa manual troubleshooting/consumers-are-behind`"),
            Event::AskedAgain(who) => {
                info!(who.on(&log), "a consumer group is rebalancing"; "reason" => "a member requested it")
            }
            Event::TopicMadeAgain => {
                info!(log, "a consumer group is rebalancing"; "reason" => "one of its topics was recreated")
            }
            Event::Settled { generation, members } => {
                info!(log, "a consumer group finished rebalancing"; "generation" => generation, "members" => members);
            }
        }
    }
}

impl Who {
    fn on(&self, log: &Logger) -> Logger {
        let [member, client, host] = [&self.member, &self.client, &self.host].map(|text| text.to_string());
        log.new(slog::o!("member" => member, "client" => client, "host" => host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::telemetry::message;
    use slog::{Drain, Never, OwnedKVList, Record};
    use std::sync::Mutex;

    #[derive(Default)]
    struct Last(Mutex<String>);

    impl Drain for Last {
        type Ok = ();
        type Err = Never;

        fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
            *self.0.lock().unwrap() = format!("{} {}", record.level().as_short_str(), message(record, values).unwrap());
            Ok(())
        }
    }

    #[test]
    fn a_line_names_the_group_and_the_program_and_warns_only_of_members_that_were_lost() {
        let who = || Who { member: "m".into(), client: "c".into(), host: "h".into() };
        let (group, member) = ("consumer_group: g", "consumer_group: g, member: m, client: c, host: h");
        let (lost, see) =
            ("WARN a consumer group has lost a member", "see `balsa manual troubleshooting/consumers-are-behind`");
        let rebalances = "INFO a consumer group is rebalancing";
        for (event, line) in [
            (Event::Came(who()), format!("INFO a consumer joined its group; rebalancing, {member}")),
            (Event::Left(who()), format!("INFO a consumer left its group, {member}")),
            (
                Event::FellSilent(who(), 45_000),
                format!("{lost}, {member}, reason: no heartbeat for 45000 ms, advice: check that consumer; {see}"),
            ),
            (
                Event::WasLate(who()),
                format!(
                    "{lost}, {member}, reason: it did not respond within the rebalance timeout, advice: check that \
                     consumer's processing time between polls; {see}"
                ),
            ),
            (Event::AskedAgain(who()), format!("{rebalances}, {member}, reason: a member requested it")),
            (Event::TopicMadeAgain, format!("{rebalances}, {group}, reason: one of its topics was recreated")),
            (
                Event::Settled { generation: 7, members: 2 },
                format!("INFO a consumer group finished rebalancing, {group}, generation: 7, members: 2"),
            ),
        ] {
            let last = Arc::new(Last::default());
            event.tell("g", &Logger::root(last.clone(), slog::o!()));
            assert_eq!(*last.0.lock().unwrap(), line);
        }
    }
}
