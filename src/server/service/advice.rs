//! What to do about each problem of a status.
//!
//! Problems travel between nodes as sentences, and older programs send theirs too. So each kind is known by a phrase, which
//! its sentence is made of.

pub(super) const IS_OUT_OF_REACH: &str = " can't be reached from node ";
pub(super) const IS_FULL: &str = " is full: its reserve is reached";
pub(super) const NO_CATALOG: &str = "the catalog has no leader";
pub(super) const HAVE_NO_LEADER: &str = " partitions have no leader";
pub(super) const ARE_SHORT: &str = " partitions have a replica that is down";
pub(super) const YET_TO_GET: &str = " yet to get the replicas ";
pub(super) const WAITS_FOR: &str = " waits for node ";
pub(super) const NO_MAJORITY: &str = " has no majority without ";
pub(super) const NOT_FOUNDED: &str = "the cluster is not founded yet";
pub(super) const NO_ROOM: &str = " and no other node has room ";
/// Only the node knows it that has the problem.
pub(super) const HAS_LOST: &str = " has lost ";
pub(super) const CANNOT_OPEN: &str = " can't open its replica of ";
pub(super) const HAS_FORKED: &str = " has forked: ";
/// Only its peers know it.
pub(super) const HOLDS_LESS: &str = " holds less than it has acknowledged: ";
/// Only the node knows it. The replica is condemned, in a dispute, or gone: then it is a note.
pub(super) const HAS_FENCED: &str = " has fenced its replica of ";
pub(super) const SERVES_NOBODY: &str = " serves nobody, says node ";
pub(super) const IS_IN_DOUBT: &str = " has another state on node ";
pub(super) const KEEPS_EVIDENCE: &str = " keeps the evidence of a replica of ";
/// Only a leader knows it.
pub(super) const IS_FED: &str = " is being fed ";

#[derive(Clone, Copy)]
pub struct Advice {
    /// Empty where the problem's own sentence says what to do.
    pub text: &'static str,
    /// Clients are refused, or records are lost.
    pub is_grave: bool,
    /// The problem names no topic, so every user may hear of it.
    pub is_for_all: bool,
    /// Older programs also say it while the first append after a quiet time is on its way. It matters only if a follower lags.
    pub needs_lag: bool,
}

const MILD: Advice = Advice { text: "", is_grave: false, is_for_all: false, needs_lag: false };
const GRAVE: Advice = Advice { is_grave: true, ..MILD };

impl Advice {
    /// For a problem of a status.
    #[must_use]
    pub fn on(problem: &str) -> Advice {
        KINDS.iter().find(|(phrase, _)| problem.contains(phrase)).map_or(MILD, |(_, advice)| *advice)
    }

    const fn saying(self, text: &'static str) -> Advice {
        Advice { text, ..self }
    }

    const fn for_all(self) -> Advice {
        Advice { is_for_all: true, ..self }
    }
}

/// Damage and losses come first: each quotes its reason, which may hold any phrase.
const KINDS: [(&str, Advice); 18] = [
    (CANNOT_OPEN, MILD),
    (HOLDS_LESS, GRAVE.for_all()),
    (
        HAS_LOST,
        GRAVE.saying("No other node can mend them now. Start the nodes that are down; `balsa verify` compares the replicas."),
    ),
    (
        HAS_FORKED,
        GRAVE.saying("Keep the directories of all nodes, and see docs/troubleshooting.md#an-older-copy-of-a-directory."),
    ),
    (HAS_FENCED, MILD.saying("It is made anew. Stop no other node until then, and have that machine's memory tested.")),
    (
        IS_IN_DOUBT,
        GRAVE.saying("Start the nodes that are down. If that decides nothing, stop the node that you don't trust."),
    ),
    (SERVES_NOBODY, GRAVE.saying("Restart the nodes that have it, one after the other: each makes its state again.")),
    (
        IS_OUT_OF_REACH,
        MILD.for_all().saying(
            "Look at its log and start it: it catches up by itself. If its disk is gone, `balsa node replace` gives it up.",
        ),
    ),
    (
        IS_FULL,
        GRAVE.for_all().saying("`balsa topic trim` and `balsa topic delete` work on a full disk, and appends go on by themselves."),
    ),
    (
        NO_CATALOG,
        GRAVE.for_all().saying("Unless it elects one within seconds, start the nodes that are down. Appends and reads don't need it."),
    ),
    (
        HAVE_NO_LEADER,
        GRAVE.saying("An election takes a second or two. If it lasts, they lack a majority: start the nodes that are down."),
    ),
    (ARE_SHORT, MILD.saying("They are one failure closer to standing still. Stop no other node.")),
    (YET_TO_GET, MILD.saying("The replicas are on their way. Stop no node until this is over.")),
    (WAITS_FOR, MILD.saying("Start or replace that node, or make room on it. `balsa partition move` names other nodes.")),
    (NO_MAJORITY, GRAVE),
    (NOT_FOUNDED, GRAVE.for_all().saying("Start the other founding nodes.")),
    (NO_ROOM, MILD.saying("Make room on another node, or add one.")),
    (IS_FED, Advice { needs_lag: true, ..MILD }.saying("It catches up by itself. Stop no other node until it has.")),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_grave_if_clients_feel_it_and_for_all_if_it_names_no_topic() {
        let grave =
            [HAS_LOST, IS_IN_DOUBT, SERVES_NOBODY, IS_FULL, NO_CATALOG, HAVE_NO_LEADER, NO_MAJORITY, NOT_FOUNDED];
        let mild = [HAS_FENCED, IS_OUT_OF_REACH, ARE_SHORT, YET_TO_GET, WAITS_FOR, NO_ROOM, IS_FED, "something new"];
        let for_all = [IS_OUT_OF_REACH, IS_FULL, NO_CATALOG, NOT_FOUNDED];
        for phrase in grave.into_iter().chain(mild) {
            let Advice { is_grave, is_for_all, needs_lag, .. } = Advice::on(&format!("node 2{phrase}t/0"));
            let expected = (grave.contains(&phrase), for_all.contains(&phrase), phrase == IS_FED);
            assert_eq!((is_grave, is_for_all, needs_lag), expected, "{phrase}");
        }
        let quoting = Advice::on(&format!("t/0{HAS_LOST}records: node 2{IS_OUT_OF_REACH}1"));
        assert!(quoting.is_grave && !quoting.is_for_all);
    }

    #[test]
    fn each_problem_has_the_advice_that_mends_it() {
        for (phrase, words) in [
            (HAS_LOST, "`balsa verify`"),
            (HAS_FENCED, "memory tested"),
            (IS_IN_DOUBT, "the node that you don't trust"),
            (SERVES_NOBODY, "Restart the nodes"),
            (IS_OUT_OF_REACH, "`balsa node replace`"),
            (IS_FULL, "`balsa topic trim`"),
            (NO_CATALOG, "Appends and reads don't need it"),
            (HAVE_NO_LEADER, "they lack a majority"),
            (ARE_SHORT, "Stop no other node"),
            (YET_TO_GET, "on their way"),
            (WAITS_FOR, "`balsa partition move`"),
            (NOT_FOUNDED, "founding nodes"),
            (NO_ROOM, "Make room on another node"),
            (IS_FED, "catches up by itself"),
        ] {
            assert!(Advice::on(phrase).text.contains(words), "{phrase}");
        }
    }
}
