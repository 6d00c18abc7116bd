"""Reads records with Confluent's deserializers, which get their schemas from the registry at the given URL.

Each input line is a record, and each output line has its schema's ID and its decoded value.
"""

import base64
import io
import json
import sys
import tempfile
from importlib import resources
from pathlib import Path

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.common.serde import SchemaId
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc

registry = SchemaRegistryClient({"url": sys.argv[1]})
# The default strategy needs an API that only Confluent's registry has.
OPTIONS = {"subject.name.strategy.type": "TOPIC"}


def compile_protobuf(text: str) -> descriptor_pb2.FileDescriptorSet:
    """Compiles a schema with protoc, because this Apicurio release does not serve descriptors."""
    with tempfile.TemporaryDirectory() as directory:
        source, compiled = Path(directory, "schema.proto"), Path(directory, "schema.bin")
        source.write_text(text)
        includes = [f"-I{directory}", f"-I{resources.files('grpc_tools') / '_proto'}"]
        if protoc.main(["protoc", *includes, "--include_imports", f"-o{compiled}", str(source)]) != 0:
            raise ValueError("protoc failed")
        return descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes())


def read_protobuf(text: str, value: bytes) -> dict[str, object]:
    """Decodes the message that the value's indexes name, and returns it under that name."""
    files, pool = compile_protobuf(text).file, descriptor_pool.DescriptorPool()
    for file in files:
        pool.Add(file)
    framing = SchemaId("PROTOBUF")
    framing.from_bytes(io.BytesIO(value))
    first, *nested = framing.message_indexes
    descriptor = pool.FindMessageTypeByName(f"{files[-1].package}.{files[-1].message_type[first].name}")
    for index in nested:
        descriptor = descriptor.nested_types[index]
    message = ProtobufDeserializer(message_factory.GetMessageClass(descriptor))(value)
    return {descriptor.full_name: json_format.MessageToDict(message, preserving_proto_field_name=True)}


def read(record: dict[str, str]) -> dict[str, object]:
    value, context = base64.b64decode(record["value"]), SerializationContext(record["topic"], MessageField.VALUE)
    schema_id = int.from_bytes(value[1:5], "big")
    schema = registry.get_schema(schema_id)
    if schema.schema_type == "PROTOBUF":
        decoded = read_protobuf(schema.schema_str, value)
    elif schema.schema_type == "JSON":
        decoded = JSONDeserializer(None, schema_registry_client=registry, conf=OPTIONS)(value, context)
    else:
        decoded = AvroDeserializer(registry, conf=OPTIONS)(value, context)
    return {"id": schema_id, "value": decoded}


for line in sys.stdin.readlines():
    print(json.dumps(read(json.loads(line)), default=str))
