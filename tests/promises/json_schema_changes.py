"""The registry refuses a JSON Schema that does not accept the records of the previous version. crates/base/format tests each rule."""

import json
import urllib.error

from deployment import Deployment

FIRST = {"type": "object", "properties": {"day": {"type": "string"}}, "patternProperties": {"^x-": {"type": "string"}}, "additionalProperties": False}


def test_the_registry_refuses_narrower_json_schemas_with_the_reason():
    with Deployment() as app:
        def register(schema):
            try:
                app.request("POST", "/subjects/orders-value/versions", {"schemaType": "JSON", "schema": json.dumps(schema)})
            except urllib.error.HTTPError as error:
                assert error.code == 409, error.read()
                return json.load(error)["message"]
            return "accepted"

        assert register(FIRST) == "accepted"
        for reason, change in {
            "the reader's format": {"properties": {"day": {"type": "string", "format": "date"}}},
            "the reader's propertyNames": {"propertyNames": {"maxLength": 5}},
            "PATTERN_PROPERTIES_REMOVED": {"patternProperties": {}},
            "cannot determine": {"if": {"required": ["day"]}, "then": {"required": ["x-id"]}},
            "accepted": {"patternProperties": {"^x-": {"type": "string"}, "^y-": {"type": "number"}}},
        }.items():
            assert reason in (answer := register(FIRST | change)), (change, answer)
