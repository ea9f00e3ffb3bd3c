//! What the log says of consumer groups: who comes and goes, why all join again, and when they read on.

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
    /// It wants other topics, or has the partitions divided anew.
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
            Event::Came(who) => info!(who.on(&log), "a consumer joins its group, which rebalances"),
            Event::Left(who) => info!(who.on(&log), "a consumer leaves its group"),
            Event::FellSilent(who, session_ms) => warn!(who.on(&log), "a consumer group has lost a member";
                "reason" => format!("it was silent for {session_ms} ms"),
                "advice" => "look at that program; see docs/troubleshooting.md#consumers-are-behind"),
            Event::WasLate(who) => warn!(who.on(&log), "a consumer group has lost a member";
                "reason" => "it took no part in a rebalance in time",
                "advice" => "look at how long that program works between two polls; see docs/troubleshooting.md#consumers-are-behind"),
            Event::AskedAgain(who) => {
                info!(who.on(&log), "a consumer group rebalances"; "reason" => "a member asks for it")
            }
            Event::TopicMadeAgain => {
                info!(log, "a consumer group rebalances"; "reason" => "a topic of it was made again")
            }
            Event::Settled { generation, members } => {
                info!(log, "a consumer group has divided its partitions"; "generation" => generation, "members" => members);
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
