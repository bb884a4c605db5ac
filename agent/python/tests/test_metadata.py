"""Metadata names in HTTP headers, and lookups by programs."""

import pickle

import pytest

from rollcall_gateway import NotExecuted
from rollcall_gateway._caller.failure import of_call
from rollcall_gateway._caller.http1 import ResponseReader
from rollcall_gateway._caller.metadata import metadata_headers, read_metadata
from rollcall_gateway._metadata import Metadata

EXACT = "rollcall-metadata"


@pytest.mark.parametrize(
    ("metadata", "headers"),
    [
        ({}, [(EXACT, "")]),
        ({"user-id": "a b"}, [("rollcall-meta-user-id", "a%20b"), (EXACT, "")]),
        ({"userId": "a+,="}, [(EXACT, "userId=a%2B%2C%3D")]),
        ({"größe": ""}, [(EXACT, "gr%C3%B6%C3%9Fe=")]),
        ({"Id": "1", "id": "2"}, [(EXACT, "Id=1,id=2")]),
        ({"Id": "1", "ID": "2"}, [(EXACT, "Id=1,ID=2")]),
    ],
)
def test_each_item_is_sent_once_in_a_form_that_preserves_its_name(metadata, headers) -> None:
    assert metadata_headers(metadata) == headers


def test_long_metadata_is_split() -> None:
    metadata = {f"item_{number}": "é" * 100 for number in range(30)}
    headers = metadata_headers(metadata)
    assert {name for name, _ in headers} == {EXACT}
    assert max(len(value) for _, value in headers) < 8_000
    assert read_metadata({EXACT: ",".join(value for _, value in headers)}) == metadata


def test_reply_metadata_is_read_from_both_header_formats() -> None:
    head = "rollcall-metadata: userId=a+b , gr%C3%B6%C3%9Fe=%2C\r\nrollcall-metadata:\r\nRollcall-Metadata: c=\r\n"
    data = f"HTTP/1.1 200 OK\r\n{head}rollcall-meta-old: 7%C2%B0\r\ncontent-length: 0\r\n\r\n"
    headers = ResponseReader().feed(data.encode()).headers
    assert read_metadata(headers) == {"userId": "a+b", "größe": ",", "c": "", "old": "7°"}


def test_lookup_ignores_case_unless_exact_name_exists() -> None:
    metadata = pickle.loads(pickle.dumps(Metadata({"userId": "1", "Id": "2", "id": "3"})))
    assert (metadata["userid"], metadata.get("userid"), "userid" in metadata) == ("1", "1", True)
    assert (metadata["Id"], metadata["id"], metadata.get("other", "none")) == ("2", "3", "none")
    assert metadata == {"userId": "1", "Id": "2", "id": "3"}
    assert metadata.pop("userid") == "1"
    with pytest.raises(KeyError):
        metadata["userid"]


def test_http_431_maps_to_invalid_argument() -> None:
    error = of_call(ResponseReader().feed(b"HTTP/1.1 431 Too Large\r\ncontent-length: 0\r\n\r\n"))
    assert (type(error), error.reason) == (NotExecuted, "INVALID_ARGUMENT")
