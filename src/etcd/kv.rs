//! etcd's KV service: range, put, delete and transactions.

use super::errors::to_status;
use super::{checks, header, range_stream, respond, EtcdService};
use balsa_common::limits::READ_RESPONSE_BYTES_MAX;
use balsa_common::wire::etcd::etcdserverpb::{
    kv_server::Kv,
    range_request::{SortOrder, SortTarget},
    request_op::Request as Operation,
    response_op::Response as Done,
    CompactionRequest, CompactionResponse, Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, RequestOp, TxnRequest, TxnResponse,
};
use balsa_server::rpc::{streaming, Reply};
use balsa_server::service::{LocalKeys, Reserved};
use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};

impl Kv for EtcdService {
    async fn range(&self, request: Request<RangeRequest>) -> Reply<RangeResponse> {
        checks::range(request.get_ref())?;
        Ok(respond(self.read(request.get_ref()).await?))
    }

    type RangeStreamStream = BoxStream<'static, Result<RangeStreamResponse, Status>>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> Reply<Self::RangeStreamStream> {
        let request = request.into_inner();
        checks::range(&request)?;
        let is_in_order = request.sort_order == SortOrder::None as i32
            || (request.sort_order, request.sort_target) == (SortOrder::Ascend as i32, SortTarget::Key as i32);
        if !is_in_order {
            return Err(Status::unimplemented("RangeStream does not support custom sort orders"));
        }
        let RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } = request;
        if [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] != [0; 4] {
            return Err(Status::unimplemented("RangeStream does not support revision filters"));
        }
        // A sort target without an order sorts all the same, which needs the whole range.
        if request.sort_target != SortTarget::Key as i32 {
            let Reserved { response, memory } = self.read(&request).await?;
            let parts = stream::iter(in_parts(response)).map(move |part| {
                let _until_the_last_part = &memory;
                Ok(part)
            });
            return Ok(Response::new(parts.boxed()));
        }
        let keys = self.keys().await?;
        let memory = (self.service.budgets().key_responses.clone(), self.service.account().clone());
        Ok(streaming::respond(range_stream::stream(&keys, request).await?, Some(memory)))
    }

    async fn put(&self, request: Request<PutRequest>) -> Reply<PutResponse> {
        let request = request.into_inner();
        checks::put(&request)?;
        let keys = self.keys().await?;
        match self.alone(&keys, Operation::RequestPut(request)).await? {
            Some(Done::ResponsePut(answer)) => {
                Ok(Response::new(PutResponse { header: header(&keys, answer.header, 0), ..answer }))
            }
            _ => Err(Status::internal("unexpected response type for a put")),
        }
    }

    async fn delete_range(&self, request: Request<DeleteRangeRequest>) -> Reply<DeleteRangeResponse> {
        let request = request.into_inner();
        checks::delete(&request)?;
        let keys = self.keys().await?;
        match self.alone(&keys, Operation::RequestDeleteRange(request)).await? {
            Some(Done::ResponseDeleteRange(answer)) => {
                Ok(Response::new(DeleteRangeResponse { header: header(&keys, answer.header, 0), ..answer }))
            }
            _ => Err(Status::internal("unexpected response type for a delete")),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Reply<TxnResponse> {
        let request = request.into_inner();
        checks::transaction(&request)?;
        let keys = self.keys().await?;
        let mut answer = keys.transact_reserved(request).await.map_err(to_status)?;
        answer.response.header = header(&keys, answer.response.header, 0);
        Ok(respond(answer))
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Reply<CompactionResponse> {
        let keys = self.keys().await?;
        let request = request.into_inner();
        let revision = keys.compact(request.revision).await.map_err(to_status)?;
        if request.physical {
            keys.sweep().await.map_err(to_status)?;
        }
        Ok(Response::new(CompactionResponse { header: header(&keys, None, revision) }))
    }
}

impl EtcdService {
    async fn read(&self, request: &RangeRequest) -> Result<Reserved<RangeResponse>, Status> {
        let keys = self.keys().await?;
        let mut answer = keys.range(request).await.map_err(to_status)?;
        answer.response.header = header(&keys, answer.response.header, 0);
        Ok(answer)
    }

    /// A transaction of one operation.
    async fn alone(&self, keys: &LocalKeys, operation: Operation) -> Result<Option<Done>, Status> {
        let request = only_if(Vec::new(), operation);
        checks::transaction(&request)?;
        let mut answer = keys.transact(request).await.map_err(to_status)?;
        Ok(answer.responses.pop().and_then(|answer| answer.response))
    }
}

/// A transaction that does one thing if all comparisons hold.
pub(super) fn only_if(compare: Vec<Compare>, operation: Operation) -> TxnRequest {
    TxnRequest { compare, success: vec![RequestOp { request: Some(operation) }], failure: Vec::new() }
}

/// An answer in parts of a bounded size. The last one has all that is not a key.
fn in_parts(answer: RangeResponse) -> Vec<RangeStreamResponse> {
    let RangeResponse { header, kvs, more, count } = answer;
    let (earlier, last) = super::divide(kvs, READ_RESPONSE_BYTES_MAX);
    let earlier = earlier.into_iter().map(|kvs| RangeResponse { kvs, ..RangeResponse::default() });
    let parts = earlier.chain([RangeResponse { header, kvs: last, more, count }]);
    parts.map(|part| RangeStreamResponse { range_response: Some(part) }).collect()
}
