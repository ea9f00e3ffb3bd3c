//! Keys: read, put, deleted, and all of it in transactions.

use super::errors::to_status;
use super::{checks, header, EtcdService};
use crate::common::limits::READ_RESPONSE_BYTES_MAX;
use crate::common::wire::etcd::etcdserverpb::{
    kv_server::Kv,
    range_request::{SortOrder, SortTarget},
    request_op::Request as Operation,
    response_op::Response as Done,
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, RequestOp, TxnRequest, TxnResponse,
};
use crate::common::wire::etcd::mvccpb::KeyValue;
use crate::server::service::KeysHere;
use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Kv for EtcdService {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let request = request.into_inner();
        checks::range(&request)?;
        let keys = self.keys().await?;
        let mut answer = keys.range(&request).await.map_err(to_status)?;
        answer.header = header(&keys, answer.header, 0);
        Ok(Response::new(answer))
    }

    type RangeStreamStream = BoxStream<'static, Result<RangeStreamResponse, Status>>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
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
        let keys = self.keys().await?;
        let mut answer = keys.range(&request).await.map_err(to_status)?;
        answer.header = header(&keys, answer.header, 0);
        Ok(Response::new(stream::iter(in_parts(answer)).map(Ok).boxed()))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let request = request.into_inner();
        checks::put(&request)?;
        let keys = self.keys().await?;
        match self.alone(&keys, Operation::RequestPut(request)).await? {
            Some(Done::ResponsePut(answer)) => {
                Ok(Response::new(PutResponse { header: header(&keys, answer.header, 0), ..answer }))
            }
            _ => Err(Status::internal("a put was answered with something else")),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let request = request.into_inner();
        checks::delete(&request)?;
        let keys = self.keys().await?;
        match self.alone(&keys, Operation::RequestDeleteRange(request)).await? {
            Some(Done::ResponseDeleteRange(answer)) => {
                Ok(Response::new(DeleteRangeResponse { header: header(&keys, answer.header, 0), ..answer }))
            }
            _ => Err(Status::internal("a deletion was answered with something else")),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let request = request.into_inner();
        checks::transaction(&request)?;
        let keys = self.keys().await?;
        let answer = keys.transact(request).await.map_err(to_status)?;
        Ok(Response::new(TxnResponse { header: header(&keys, answer.header, 0), ..answer }))
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        let keys = self.keys().await?;
        let revision = keys.compact(request.into_inner().revision).await.map_err(to_status)?;
        Ok(Response::new(CompactionResponse { header: header(&keys, None, revision) }))
    }
}

impl EtcdService {
    /// A transaction of one operation.
    async fn alone(&self, keys: &KeysHere, operation: Operation) -> Result<Option<Done>, Status> {
        let request = TxnRequest { success: vec![RequestOp { request: Some(operation) }], ..TxnRequest::default() };
        checks::transaction(&request)?;
        let mut answer = keys.transact(request).await.map_err(to_status)?;
        Ok(answer.responses.pop().and_then(|answer| answer.response))
    }
}

/// An answer in parts of a bounded size. The last one has all that is not a key.
fn in_parts(answer: RangeResponse) -> Vec<RangeStreamResponse> {
    let RangeResponse { header, kvs, more, count } = answer;
    let (mut parts, mut part, mut bytes): (_, Vec<KeyValue>, _) = (Vec::new(), Vec::new(), 0);
    for key in kvs {
        let added = key.encoded_len();
        if bytes + added > READ_RESPONSE_BYTES_MAX && !part.is_empty() {
            parts.push(RangeResponse { kvs: std::mem::take(&mut part), ..RangeResponse::default() });
            bytes = 0;
        }
        bytes += added;
        part.push(key);
    }
    parts.push(RangeResponse { header, kvs: part, more, count });
    parts.into_iter().map(|part| RangeStreamResponse { range_response: Some(part) }).collect()
}
