"""Shows that Python's gRPC gets in with CERTIFICATE and KEY, as LOGIN with PASSWORD, and with a token; and not without."""

import base64
import os
import sys
from pathlib import Path

import grpc
from balsa.v1 import balsa_pb2 as pb, balsa_pb2_grpc as rpc

ca, certificate, key = (Path(os.environ[name]).read_bytes() for name in ("CA", "CERTIFICATE", "KEY"))
server = sys.argv[1].split(",")[0]


def with_header(header):
    login = grpc.metadata_call_credentials(lambda _, answer: answer([("authorization", header)], None))
    return grpc.secure_channel(server, grpc.composite_channel_credentials(grpc.ssl_channel_credentials(ca), login))


def append(channel, topic):
    try:
        rpc.RecordsStub(channel).AppendRecords(pb.AppendRecordsRequest(topic=topic, records=[pb.Record(value=b"x")]))
        return grpc.StatusCode.OK
    except grpc.RpcError as error:
        return error.code()


by_certificate = grpc.secure_channel(server, grpc.ssl_channel_credentials(ca, key, certificate))
by_password = with_header("Basic " + base64.b64encode(f"{os.environ['LOGIN']}:{os.environ['PASSWORD']}".encode()).decode())
by_token = with_header("Bearer " + rpc.AccessStub(by_password).IssueToken(pb.IssueTokenRequest()).token)
for channel in by_certificate, by_password, by_token:
    assert append(channel, "orders") == grpc.StatusCode.OK
    assert append(channel, "others") == grpc.StatusCode.PERMISSION_DENIED
assert append(grpc.secure_channel(server, grpc.ssl_channel_credentials(ca)), "orders") == grpc.StatusCode.UNAUTHENTICATED
print("ok")
