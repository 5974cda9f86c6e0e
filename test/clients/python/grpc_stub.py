"""Prints a number for each key, taken at one address with a generated stub and no routing."""

import sys

import grpc

from seqsvr.v1 import seq_pb2, seq_pb2_grpc

# An optional field must still tell 0 from "unknown" after the files were rewritten.
assert seq_pb2.StableResponse.FromString(b"\x08\x00").HasField("stable")
assert not seq_pb2.StableResponse.FromString(b"").HasField("stable")

address, *keys = sys.argv[1:]
stub = seq_pb2_grpc.SeqServiceStub(grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]))
for key in keys:
    print(stub.NextKey(seq_pb2.NextKeyRequest(key=key), timeout=30).first)
