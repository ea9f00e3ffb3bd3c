//! Credentials that would still verify, but no longer count: the names of removed users, and tokens after a logout.

use super::apply::ensure;
use super::{Access, AccessFault};
use balsa_access::{AccessChange, TokenId};
use balsa_common::ids::TimestampMs;
use balsa_common::level::Level;
use balsa_common::limits::{LOGOUTS_MAX, USER_LOGOUTS_MAX};
use std::sync::Arc;

/// Since when names can be blocked, tokens ended, and the signing key is in no backup.
pub const LEVEL_OF_REVOCATIONS: Level = Level(7);

impl Access {
    /// Whether a user of this name was removed, and not added again.
    #[must_use]
    pub fn is_blocked(&self, name: &str) -> bool {
        self.blocked_names.contains(name)
    }

    pub fn blocked_names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.blocked_names.iter()
    }

    #[must_use]
    pub fn is_logged_out(&self, user: &str, token: TokenId) -> bool {
        self.logouts.get(user).is_some_and(|tokens| tokens.contains(&token))
    }

    /// Whether tokens are signed with a key that a backup of an earlier release may contain.
    #[must_use]
    pub fn has_old_secret(&self) -> bool {
        !self.is_secret_private
    }

    pub(super) fn log_out(&mut self, user: Arc<str>, token: TokenId, now: TimestampMs) -> Result<(), AccessFault> {
        // A snapshot repeats its logouts without a time, and would take quadratic time here.
        if now > TimestampMs(0) {
            self.logouts.values_mut().for_each(|tokens| tokens.retain(|token| token.expires > now));
            self.logouts.retain(|_, tokens| !tokens.is_empty());
        }
        let tokens = self.logouts.entry(user).or_default();
        tokens.insert(token);
        ensure(tokens.len() <= USER_LOGOUTS_MAX, AccessFault::TooManyLogouts)
    }

    pub(super) fn check_logouts(&self) -> Result<(), AccessFault> {
        let count: usize = self.logouts.values().map(|tokens| tokens.len()).sum();
        ensure(count <= LOGOUTS_MAX, AccessFault::TooManyLogouts)
    }

    /// The changes that rebuild this part of the state.
    pub(super) fn revocations(&self) -> impl Iterator<Item = AccessChange> + '_ {
        let logouts = self.logouts.iter().flat_map(|(user, tokens)| {
            tokens.iter().map(|token| AccessChange::LogOut { user: user.clone(), token: *token, now: TimestampMs(0) })
        });
        let names = self.blocked_names().cloned().map(AccessChange::BlockName);
        names.chain(logouts).chain(self.is_secret_private.then_some(AccessChange::ReplaceOldSecret))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{change, right, snapshot, topic};
    use super::super::AccessCommand;
    use super::*;
    use crate::codec::Reader;
    use balsa_access::AccessChange::*;
    use balsa_access::Operation;

    /// Every state must survive a snapshot.
    fn fault(access: &mut Access, changes: &[AccessChange]) -> Option<AccessFault> {
        let fault = change(access, changes).err().map(|(fault, _)| fault);
        assert_eq!(Access::decode(&mut Reader::new(&snapshot(access))).unwrap(), *access);
        fault
    }

    fn token(expires: u64, digest: u64) -> TokenId {
        TokenId { expires: TimestampMs(expires), digest }
    }

    fn logout(user: &str, token: TokenId, now: u64) -> AccessChange {
        LogOut { user: user.into(), token, now: TimestampMs(now) }
    }

    #[test]
    fn a_blocked_name_has_no_permission_until_its_user_is_added_or_it_is_unblocked() {
        let (access, read) = (&mut Access::default(), topic(Operation::Read, "t"));
        assert_eq!(fault(access, &[Grant(right("User:*", read.clone(), false))]), None);
        for undo in [UnblockName("a".into()), AddUser("a".into())] {
            assert_eq!(fault(access, &[BlockName("a".into())]), None);
            assert_eq!(["a", "b"].map(|user| access.permits(&user.into(), &read)), [false, true]);
            assert_eq!(fault(access, &[undo]), None);
            assert!(access.permits(&"a".into(), &read));
        }
        assert_eq!(fault(access, &[BlockName("a".into())]), None);
        assert!(!access.is_blocked("a"), "an existing user may be the last administrator");
        assert_eq!(fault(access, &[UnblockName("a".into())]), Some(AccessFault::NoSuchUser));
    }

    #[test]
    fn a_logout_ends_one_token_and_is_kept_until_that_has_expired() {
        let access = &mut Access::default();
        assert_eq!(fault(access, &[logout("a", token(10, 1), 5), logout("b", token(20, 1), 9)]), None);
        assert!(access.is_logged_out("a", token(10, 1)));
        assert!(!access.is_logged_out("a", token(10, 2)) && !access.is_logged_out("b", token(10, 1)));
        assert_eq!(fault(access, &[logout("b", token(30, 1), 10)]), None);
        assert_eq!(access.revocations().count(), 2);
    }

    #[test]
    fn one_user_cannot_use_up_the_logouts_of_all() {
        let access = &mut Access::default();
        let all_of =
            |user: usize| (0..USER_LOGOUTS_MAX as u64).map(move |it| logout(&user.to_string(), token(9, it), 0));
        assert_eq!(fault(access, &Vec::from_iter(all_of(0))), None);
        assert_eq!(fault(access, &[logout("0", token(8, 0), 1)]), Some(AccessFault::TooManyLogouts));
        assert_eq!(fault(access, &Vec::from_iter((1..LOGOUTS_MAX / USER_LOGOUTS_MAX).flat_map(all_of))), None);
        assert_eq!(fault(access, &[logout("a", token(10, 0), 8)]), Some(AccessFault::TooManyLogouts));
        assert_eq!(fault(access, &[logout("a", token(10, 0), 9)]), None);
    }

    #[test]
    fn an_old_secret_is_replaced_once() {
        let after = |access: &Access, secret: u8, change| {
            let command = AccessCommand { secret: [secret; 32], changes: vec![change] };
            access.after(command, access.revision().next(), LEVEL_OF_REVOCATIONS).unwrap()
        };
        let old = after(&Access::default(), 1, AddUser("a".into())).unwrap();
        let new = after(&old, 2, ReplaceOldSecret).unwrap();
        assert!(old.has_old_secret() && !new.has_old_secret());
        assert_eq!(new.secret(), Some(&[2; 32]));
        assert_eq!(after(&new, 3, ReplaceOldSecret), None);
        assert_eq!(Access::decode(&mut Reader::new(&snapshot(&new))).unwrap(), new);
    }

    #[test]
    fn revocations_have_their_golden_bytes_and_need_level_7() {
        for (change, bytes) in [
            (BlockName("a".into()), &b"\x7a\x01a"[..]),
            (UnblockName("a".into()), b"\x82\x01\x01a"),
            (logout("a", token(2, 3), 1), b"\x8a\x01\x10\x0a\x01a\x10\x02\x19\x03\0\0\0\0\0\0\0\x20\x01"),
            (ReplaceOldSecret, b"\x90\x01\x01"),
        ] {
            let command = AccessCommand { secret: [1; 32], changes: vec![change] }.change().command;
            assert_eq!(&command[41..], bytes);
            assert_eq!(AccessCommand::level(&command), Level(7));
        }
    }
}
