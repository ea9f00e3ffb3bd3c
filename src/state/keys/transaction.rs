//! Transactions. All compares, including nested ones, see the state before the transaction. The selected operations are
//! then validated, and finally applied at a single revision.

use super::budget::Budget;
use super::range::KeyRange;
use super::store::Keys;
use super::version::Version;
use balsa_common::limits::KEYS_ANSWER_BYTES_MAX;
use balsa_common::results::KeysRejection;
use balsa_common::wire::etcd::etcdserverpb::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    range_request::SortTarget,
    request_op::Request,
    response_op::Response,
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};
use prost::Message;
use std::cmp::Ordering;

/// What a transaction comes to, as of the state before it.
struct Chosen<'a> {
    succeeded: bool,
    steps: Vec<Step<'a>>,
}

enum Step<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Nested(Chosen<'a>),
    /// The request says nothing.
    Nothing,
}

impl Keys {
    /// Does what a transaction says. On an error nothing must be kept of it.
    pub(super) fn transact(&mut self, request: &TxnRequest) -> Result<TxnResponse, KeysRejection> {
        self.transact_within(request, &mut Budget::of_command())
    }

    fn transact_within(&mut self, request: &TxnRequest, budget: &mut Budget) -> Result<TxnResponse, KeysRejection> {
        let chosen = self.choose(request, budget)?;
        self.check(&chosen)?;
        let mut answer = self.carry_out(&chosen, budget)?;
        answer.header = self.header();
        Ok(answer)
    }

    /// The same for one that changes nothing, on a state that stays as it is.
    ///
    /// # Errors
    /// If one of its ranges can't be read.
    pub fn look(&self, request: &TxnRequest) -> Result<TxnResponse, KeysRejection> {
        self.clone().transact_within(request, &mut Budget::of_read(self))
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.revision(), ..ResponseHeader::default() })
    }

    fn choose<'a>(&self, request: &'a TxnRequest, budget: &mut Budget) -> Result<Chosen<'a>, KeysRejection> {
        let mut succeeded = true;
        for compare in &request.compare {
            budget.visit(1 + self.count(&KeyRange::new(&compare.key, &compare.range_end), None))?;
            succeeded = succeeded && self.holds(compare);
        }
        let operations = if succeeded { &request.success } else { &request.failure };
        let mut step = |operation: &'a RequestOp| {
            Ok(match &operation.request {
                Some(Request::RequestRange(range)) => Step::Range(range),
                Some(Request::RequestPut(put)) => Step::Put(put),
                Some(Request::RequestDeleteRange(delete)) => Step::Delete(delete),
                Some(Request::RequestTxn(nested)) => Step::Nested(self.choose(nested, budget)?),
                None => Step::Nothing,
            })
        };
        let steps = operations.iter().map(&mut step).collect::<Result<_, KeysRejection>>()?;
        Ok(Chosen { succeeded, steps })
    }

    /// Whether a comparison holds for all keys of its range. One that is not there has zeros for its numbers, and no
    /// value that could be compared.
    fn holds(&self, compare: &Compare) -> bool {
        let range = KeyRange::new(&compare.key, &compare.range_end);
        let mut keys = self.at(&range, None).peekable();
        if keys.peek().is_none() {
            return compare.target != CompareTarget::Value as i32 && compares(compare, &Version::lowest());
        }
        keys.all(|key| compares(compare, key))
    }

    /// Asks all that can refuse, of the state before.
    fn check(&self, chosen: &Chosen<'_>) -> Result<(), KeysRejection> {
        for step in &chosen.steps {
            match step {
                // Below zero is the newest to a read alone, and compacted here: as in etcd.
                Step::Range(range) if range.revision < 0 && range.revision < self.compacted() => {
                    return Err(KeysRejection::Compacted);
                }
                Step::Range(range) => drop(self.readable(range.revision)?),
                Step::Put(put) => {
                    if put.lease != 0 && self.lease(put.lease).is_none() {
                        return Err(KeysRejection::LeaseNotFound);
                    }
                    if self.is_lease_full(put.lease) && self.get(&put.key).is_none_or(|key| key.lease != put.lease) {
                        return Err(KeysRejection::AnswerTooLarge);
                    }
                    if (put.ignore_value || put.ignore_lease) && self.get(&put.key).is_none() {
                        return Err(KeysRejection::KeyNotFound);
                    }
                }
                Step::Nested(nested) => self.check(nested)?,
                Step::Delete(_) | Step::Nothing => {}
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, chosen: &Chosen<'_>, budget: &mut Budget) -> Result<TxnResponse, KeysRejection> {
        let mut responses = Vec::with_capacity(chosen.steps.len());
        for step in &chosen.steps {
            let response = match step {
                Step::Range(range) => Some(Response::ResponseRange(self.range_within(range, budget)?)),
                Step::Put(put) => Some(Response::ResponsePut(self.carry_out_put(put, budget))),
                Step::Delete(delete) => Some(Response::ResponseDeleteRange(self.carry_out_delete(delete, budget)?)),
                Step::Nested(nested) => Some(Response::ResponseTxn(self.carry_out(nested, budget)?)),
                Step::Nothing => None,
            };
            responses.push(ResponseOp { response });
        }
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded: chosen.succeeded, responses })
    }

    fn carry_out_put(&mut self, request: &PutRequest, budget: &mut Budget) -> PutResponse {
        budget.put();
        let newest = self.newest(&request.key).cloned();
        let before = newest.as_ref().filter(|newest| !newest.is_deletion());
        let value = before.filter(|_| request.ignore_value).map_or(&request.value[..], Version::value);
        let lease = before.filter(|_| request.ignore_lease).map_or(request.lease, Version::lease);
        self.put(&request.key, value, lease, newest.clone());
        PutResponse { header: self.header(), prev_kv: before.filter(|_| request.prev_kv).map(Version::to_wire) }
    }

    fn carry_out_delete(
        &mut self,
        request: &DeleteRangeRequest,
        budget: &mut Budget,
    ) -> Result<DeleteRangeResponse, KeysRejection> {
        let found = KeyRange::new(&request.key, &request.range_end).select(&self.live);
        let deleted = found.len();
        budget.delete(deleted)?;
        let found: Vec<Version> = found.cloned().collect();
        let prev_kvs = found.iter().filter(|_| request.prev_kv).map(Version::to_wire).collect();
        found.into_iter().for_each(|live| self.delete(live));
        Ok(DeleteRangeResponse { header: self.header(), deleted: deleted as i64, prev_kvs })
    }
}

/// Whether a command is refused for its answer. Releases up to 0.6.0 omit some leases, and all replicas must decide alike, so
/// those do not count.
pub(super) fn is_too_large(request: &TxnRequest, answer: &TxnResponse) -> bool {
    if answer.encoded_len() <= KEYS_ANSWER_BYTES_MAX {
        return false;
    }
    let mut counted = answer.clone();
    omit_uncounted_leases(request, &mut counted);
    counted.encoded_len() > KEYS_ANSWER_BYTES_MAX
}

fn omit_uncounted_leases(request: &TxnRequest, answer: &mut TxnResponse) {
    let operations = if answer.succeeded { &request.success } else { &request.failure };
    for (operation, done) in operations.iter().zip(&mut answer.responses) {
        match (&operation.request, &mut done.response) {
            (Some(Request::RequestRange(range)), Some(Response::ResponseRange(found)))
                if range.keys_only && range.sort_target() != SortTarget::Value =>
            {
                found.kvs.iter_mut().for_each(|key| key.lease = 0);
            }
            (Some(Request::RequestTxn(nested)), Some(Response::ResponseTxn(done))) => {
                omit_uncounted_leases(nested, done);
            }
            _ => {}
        }
    }
}

fn compares(compare: &Compare, key: &Version) -> bool {
    // What is not given is zero, and so is what is given for another target.
    let given = |target: CompareTarget| match (target, &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(number)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(number)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(number)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => *number,
        _ => 0,
    };
    let ordering = match CompareTarget::try_from(compare.target) {
        Ok(target @ CompareTarget::Version) => key.number().cmp(&given(target)),
        Ok(target @ CompareTarget::Create) => key.create_revision().cmp(&given(target)),
        Ok(target @ CompareTarget::Mod) => key.mod_revision().cmp(&given(target)),
        Ok(target @ CompareTarget::Lease) => key.lease().cmp(&given(target)),
        Ok(CompareTarget::Value) => match &compare.target_union {
            Some(TargetUnion::Value(value)) => key.value().cmp(&value[..]),
            _ => key.value().len().cmp(&0),
        },
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}
