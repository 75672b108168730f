"""Compares each answer with botocore's model of its service. boto3 itself ignores unknown and missing members."""

import json
from xml.etree import ElementTree

# Any service may answer with these, so the models do not list them.
COMMON = {"UnsupportedByDouble", "ValidationError", "ThrottlingException", "Throttling", "AccessDenied", "AccessDeniedException"}
ENVELOPE = {"ResponseMetadata", "RequestId", "requestId"}


def checked(client):
    client.meta.events.register("after-call", check)
    return client


def check(http_response, parsed, model, **_):
    if http_response.status_code >= 300:
        return check_error(http_response.status_code, parsed["Error"]["Code"], model)
    if model.output_shape is None:
        return None
    check_value(parsed, model.output_shape, model.name)
    if not model.has_streaming_output:
        assert http_response.status_code == model.http.get("responseCode", 200), model.name
        known = names(model.output_shape, set()) | ENVELOPE | {f"{model.name}Result"}
        assert sent_names(http_response.content) <= known, model.name
    return None


def check_error(status, code, model):
    # EC2's model has no errors.
    if code in COMMON or model.service_model.protocol == "ec2":
        return
    shapes = {shape.error_code: shape for shape in model.error_shapes}
    assert code in shapes, f"{model.name} has no error {code}"
    assert shapes[code].metadata.get("error", {}).get("httpStatusCode", status) == status, code


def check_value(value, shape, location):
    if shape.type_name == "structure":
        assert set(shape.required_members) <= set(value), location
        for name in set(value) & set(shape.members):
            check_value(value[name], shape.members[name], f"{location}.{name}")
    elif shape.type_name == "list":
        for item in value:
            check_value(item, shape.member, location)
    # boto3 has already parsed IAM's policy documents.
    elif shape.type_name == "string" and shape.name != "policyDocumentType":
        assert isinstance(value, str) and (not shape.enum or value in shape.enum), f"{location}: {value!r}"
    elif shape.type_name in ("integer", "long", "boolean"):
        assert type(value) is (bool if shape.type_name == "boolean" else int), f"{location}: {value!r}"


def names(shape, visited):
    """The names on the wire of everything below a shape."""
    if shape.name in visited:
        return set()
    visited.add(shape.name)
    below = {"member": shape.member} if shape.type_name == "list" else getattr(shape, "members", {})
    return {result for name, entry in below.items() for result in {entry.serialization.get("name", name)} | names(entry, visited)}


def sent_names(body):
    if body.startswith(b"<"):
        return {element.tag.rpartition("}")[2] for child in ElementTree.fromstring(body) for element in child.iter()}
    result = set()
    json.loads(body, object_hook=result.update)
    return result
