"""Stands in for the AWS provider: tells Terraform the resources' arguments, and accepts every value.

Terraform attaches to a provider that runs already (TF_REATTACH_PROVIDERS), and `mock_provider` then does all the rest. So
a schema is all that is asked for: https://github.com/hashicorp/terraform/blob/main/docs/plugin-protocol/tfplugin6.proto
"""

import concurrent.futures
import json
import os
import pathlib

import grpc

SCHEMA = json.loads(pathlib.Path(__file__).with_name("aws_schema.json").read_text())
ACCEPTS = {"ValidateProviderConfig", "ValidateResourceConfig", "ValidateDataResourceConfig", "ConfigureProvider", "StopProvider"}
LIST = 2


def varint(number):
    out = b""
    while number > 0x7F:
        out += bytes([number & 0x7F | 0x80])
        number >>= 7
    return out + bytes([number])


def field(number, value):
    """One field of a protobuf message: a number, a text or a message."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    value = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(value)) + value


def block(described):
    out = b""
    for name, (kind, presence) in described["arguments"].items():
        required, optional = presence == "required", presence == "optional"
        flags = field(4, int(required)) + field(5, int(optional)) + field(6, int(not required))
        out += field(2, field(1, name) + field(2, json.dumps(kind)) + flags)
    for name, inner in described.get("blocks", {}).items():
        out += field(3, field(1, name) + field(2, block(inner)) + field(3, LIST) + field(4, int(inner["required"])))
    return out


def schemas(number, described):
    entries = (field(1, name) + field(2, field(2, block(item))) for name, item in described.items())
    return b"".join(field(number, entry) for entry in entries)


class Provider(grpc.GenericRpcHandler):
    def __init__(self):
        region = block({"arguments": {"region": ["string", "optional"]}})
        self.schema = field(1, field(2, region)) + schemas(2, SCHEMA["resources"]) + schemas(3, SCHEMA["data"])

    def service(self, call):
        method = call.method.rsplit("/", 1)[1]
        if method == "GetProviderSchema":
            return grpc.unary_unary_rpc_method_handler(lambda *_: self.schema)
        return grpc.unary_unary_rpc_method_handler(lambda *_: b"") if method in ACCEPTS else None


def serve(socket):
    """Returns the server, and what Terraform needs in its environment to find it."""
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(4))
    server.add_generic_rpc_handlers((Provider(),))
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    address = {"Network": "unix", "String": str(socket)}
    attached = {"Protocol": "grpc", "ProtocolVersion": 6, "Pid": os.getpid(), "Test": True, "Addr": address}
    return server, {"TF_REATTACH_PROVIDERS": json.dumps({"registry.terraform.io/hashicorp/aws": attached})}
