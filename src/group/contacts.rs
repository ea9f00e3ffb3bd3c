//! A replica's record of its communication with each other member of its group.
//!
//! Every message and tick reads this, and on a node with thousands of groups most reads miss the CPU cache. So all data
//! about a member is kept together, and Raft's own tables are not consulted.

/// The link to a member's node.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Link {
    #[default]
    Open,
    /// More entries would only wait in its queue.
    Congested,
    Down,
}

/// Another member, as this replica deals with it. Times are ticks of this replica.
#[derive(Default)]
pub(super) struct Contact {
    /// Its replica.
    pub(super) id: u64,
    pub(super) link: Link,
    /// When it was last heard; followers listen to their leader alone.
    pub(super) heard: Option<u64>,
    /// When the last append or heartbeat left for it; only while leading, as all below.
    pub(super) told: u64,
    /// When the last append left for it.
    pub(super) appended: u64,
    /// For how long it has been catching up.
    pub(super) lag_ms: u64,
    /// It gets a heartbeat with the next tick, whatever it was told lately.
    pub(super) waits: bool,
    /// The last commit or read of this tick was confirmed without it.
    pub(super) is_spare: bool,
    /// How large appends were lately, in bytes: the largest, of which each smaller one since took a part away.
    pub(super) append_bytes: u64,
    /// So many appends may be in flight to it; 0 if that was not decided yet.
    pub(super) inflight_messages: usize,
    /// When the last snapshot left for it, until it was looked whether that arrived.
    pub(super) snapshot_sent: Option<u64>,
    /// Its catch-up progress.
    pub(super) round: Option<Round>,
}

/// A member catches up in rounds, each of which sends the entries that existed when it began. After a round shorter
/// than an election timeout, so little remains that a learner would not delay the group if it voted (Ongaro 2014,
/// 4.2.1).
#[derive(Clone, Copy)]
pub(super) struct Round {
    /// The log's last index when it began.
    through: u64,
    /// The tick at which it began.
    since: u64,
    /// How many ticks the one before took.
    last: Option<u64>,
    /// The member has all there is, so the round has yet to begin.
    is_idle: bool,
}

impl Round {
    /// The member has the log through `matched`, of which the last index is `last`.
    pub(super) fn go_on(known: Option<Round>, matched: u64, last: u64, now: u64) -> Round {
        let is_idle = matched >= last;
        match known {
            None => Round { through: last, since: now, last: None, is_idle },
            Some(round) if matched >= round.through => {
                Round { through: last, since: now, last: Some(now - round.since), is_idle }
            }
            Some(round) => round,
        }
    }

    /// There is something new. The quiet time before it is no time that the member took.
    pub(super) fn begin(&mut self, now: u64) {
        if self.is_idle {
            *self = Round { since: now, last: Some(0), is_idle: false, ..*self };
        }
    }

    /// Whether what it lacks takes less than so many ticks, by the last round and as far as this one has come.
    pub(super) fn is_within(&self, ticks: u64, now: u64) -> bool {
        self.last.is_some_and(|last| last < ticks) && now - self.since < ticks
    }
}

impl Contact {
    fn new(id: u64, heard: Option<u64>) -> Contact {
        Contact { id, heard, ..Contact::default() }
    }

    /// Whether a heartbeat would say something new. It does not to a member that was told something lately and was
    /// heard since. One that is silent may not get its appends: it is full, or they are dropped on the way.
    pub(super) fn is_due(&self, now: u64, heartbeat_ticks: u64) -> bool {
        let is_silent = self.link != Link::Down && self.heard.is_none_or(|heard| heard < self.told);
        self.waits || now >= self.told + heartbeat_ticks || is_silent
    }
}

/// All other members, in ascending order.
#[derive(Default)]
pub(super) struct Contacts(Vec<Contact>);

impl Contacts {
    /// The members are these, of whom `me` is left out. What is known of those that stay is kept.
    pub(super) fn set_members(&mut self, members: impl Iterator<Item = u64>, me: u64) {
        let mut known = std::mem::take(&mut self.0);
        let contact = |id| match known.iter().position(|contact| contact.id == id) {
            Some(place) => known.swap_remove(place),
            None => Contact::new(id, None),
        };
        self.0 = members.filter(|id| *id != me).map(contact).collect();
        self.0.sort_unstable_by_key(|contact| contact.id);
    }

    /// Nobody was told anything; this replica begins to lead, and counts everybody's silence from now on.
    pub(super) fn lead(&mut self, now: u64) {
        self.0.iter_mut().for_each(|contact| *contact = Contact::new(contact.id, Some(now)));
    }

    /// This replica follows `leader`, and does not mind who else is silent.
    pub(super) fn listen_to(&mut self, leader: u64) {
        for contact in self.0.iter_mut().filter(|contact| contact.id != leader && contact.heard.is_some()) {
            contact.heard = None;
        }
    }

    /// What is known of a member.
    pub(super) fn get(&self, id: u64) -> Option<&Contact> {
        self.0.iter().find(|contact| contact.id == id)
    }

    /// The same, to note something.
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Contact> {
        self.0.iter_mut().find(|contact| contact.id == id)
    }

    /// All of them.
    pub(super) fn iter(&self) -> std::slice::Iter<'_, Contact> {
        self.0.iter()
    }

    /// All of them, to note something.
    pub(super) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Contact> {
        self.0.iter_mut()
    }

    pub(super) fn spares(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().filter(|contact| contact.is_spare).map(|contact| contact.id)
    }

    /// How many others there are.
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }
}
