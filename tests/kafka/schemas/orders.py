"""An order in each schema format. It refers to a customer's schema, and each version adds a field."""

import json
from collections import namedtuple

DRAFT_7 = "http://json-schema.org/draft-07/schema#"
Referenced = namedtuple("Referenced", "name text")  # The name is also its subject.


def avro(name, fields):
    return json.dumps({"type": "record", "namespace": "shop", "name": name, "fields": fields})


def protobuf(name, fields, imports=""):
    numbered = "".join(f"  {field} = {number};\n" for number, field in enumerate(fields, 1))
    return f'syntax = "proto3";\npackage shop;\n{imports}message {name} {{\n{numbered}}}\n'


def json_schema(name, properties):
    names = {"$schema": DRAFT_7, "$id": f"{name.lower()}.json", "title": name}
    return json.dumps(names | {"type": "object", "properties": properties, "additionalProperties": False})


CUSTOMERS = {
    "AVRO": Referenced("shop.Customer", avro("Customer", [{"name": "name", "type": "string"}])),
    "PROTOBUF": Referenced("customer.proto", protobuf("Customer", ["string name"])),
    "JSON": Referenced("customer.json", json_schema("Customer", {"name": {"type": "string"}})),
}


def added_fields(version):
    return {f"count{number}": -1000 * number for number in range(1, version + 1)}


def order(author, version):
    return {"author": author, "customer": {"name": 'Zoë "Z"'}, **added_fields(version)}


def order_schema(kind, version, is_compatible=True):
    """The incompatible variant changes the type of `author`."""
    customer, added = CUSTOMERS[kind].name, added_fields(version)
    author = "string" if is_compatible else "bool" if kind == "PROTOBUF" else "boolean"
    if kind == "AVRO":
        fields = [{"name": "author", "type": author}, {"name": "customer", "type": customer}]
        text = avro("Order", fields + [{"name": name, "type": "int", "default": 0} for name in added])
    elif kind == "PROTOBUF":
        text = protobuf("Order", [f"{author} author", "Customer customer", *(f"int32 {name}" for name in added)], f'import "{customer}";\n')
    else:
        properties = {"author": {"type": author}, "customer": {"$ref": customer}}
        text = json_schema("Order", properties | {name: {"type": "integer"} for name in added})
    return {"schemaType": kind, "schema": text, "references": [{"name": customer, "subject": customer, "version": 1}]}
