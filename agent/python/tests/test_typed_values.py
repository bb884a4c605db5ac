"""Handlers and callers receive dataclasses and Pydantic models according to type hints."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import InitVar, dataclass, field
from datetime import date, datetime, timezone
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Literal
from uuid import UUID

import pytest
from device_node import Node, play

from rollcall_gateway import Answer, Device
from rollcall_gateway._session import messages as wire
from rollcall_gateway._values import encode_value

if TYPE_CHECKING:
    from numbers import Number


class Size(Enum):
    SMALL = "s"


@dataclass(frozen=True)
class Line:
    price: Decimal
    count: int = 1


@dataclass
class Order:
    number: int
    lines: list[Line]
    parent: Order | None = None
    total: float = field(init=False, default=0.0)


@dataclass
class Scaled:
    value: int
    factor: InitVar[int]

    def __post_init__(self, factor: int) -> None:
        self.value *= factor


def answer(value: Any) -> Answer:
    return Answer(*encode_value(value), {}, "d", "n", "r", 1)


def result_of(handler, value: Any) -> Any:
    """Calls `handler` on a device, and returns its reply or its error message."""
    device = Device("d", group="g")
    device.action("a")(handler)
    results = []

    async def script(mock: Node) -> None:
        peer = await mock.peer()
        await peer.welcome()
        payload, content_type = encode_value(value)
        await peer.call(1, "a", payload, content_type=content_type)
        results.append(await peer.expect(wire.Result))

    play(device, script)
    return results[0].error.message if results[0].error else json.loads(results[0].payload)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Order, Order(2**63 + 1, [Line(Decimal("0.10"), 2)], Order(1, []))),
        (Order | None, None),
        (Line | Order, Order(1, [])),
        (Sequence[Annotated[Line, "note"]], [Line(Decimal(1))]),
        (tuple[Size, UUID, date], (Size.SMALL, UUID(int=1), date(2026, 1, 2))),
        (tuple[int, ...], (1, 2)),
        (frozenset[Line], frozenset([Line(Decimal(1))])),
        (Mapping[int, Literal["a", "b"]], {1: "a"}),
        (dict[str, Any], {"1": [None]}),
        (float | int, 2**63 + 1),
        (bytes, b"raw"),
    ],
)
def test_value_survives_the_round_trip(hint, value) -> None:
    assert repr(answer(value).value_as(hint)) == repr(value)


def test_json_from_other_languages_is_converted() -> None:
    assert answer({"price": 0.1, "newer_field": 1}).value_as(Line) == Line(Decimal("0.1"))
    assert answer("2026-01-02T03:04:05.000Z").value_as(datetime) == datetime(2026, 1, 2, 3, 4, 5, tzinfo=timezone.utc)
    assert type(answer(1).value_as(float)) is float


@pytest.mark.skipif(sys.version_info < (3, 11), reason="get_type_hints rejects a postponed InitVar")
def test_init_only_fields_reach_the_constructor() -> None:
    assert answer({"value": 2, "factor": 3}).value_as(Scaled).value == 6


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (Order, {"lines": []}, "value.number is missing"),
        (Order, {"number": True, "lines": []}, "value.number must be int, not bool"),
        (Order, {"number": 1, "lines": [{"price": "a"}]}, r"value.lines\[0\].price is not a valid Decimal"),
        (Order, {"number": 1, "lines": [], "parent": {}}, "value.parent.number is missing"),
        (Order, b"bytes", "value must be dict, not bytes"),
        (list[str], "text", "value must be list, not str"),
        (tuple[int, int], [1], "value must have 2 items"),
        (Literal[1], True, "value must be one of"),
        (Size, "xl", "value is not a valid Size"),
        (Decimal, "NaN", "value is not a valid Decimal"),
        (float, 10**400, "value is not a valid float"),
    ],
)
def test_mismatch_names_the_field(hint, value, message) -> None:
    with pytest.raises(ValueError, match=message):
        answer(value).value_as(hint)


def count(order: Order, _call: Number) -> int:
    return order.lines[0].count


async def count_all(unit: int, orders: list[Order] | None) -> int:
    return unit * orders[0].lines[0].count


class Counter:
    def __call__(self, order: Order) -> int:
        return order.lines[0].count


def test_handler_receives_the_dataclass_that_it_declares() -> None:
    order = {"number": 1, "lines": [{"price": "1", "count": 3}]}
    assert result_of(count, order) == result_of(partial(count_all, 1), [order]) == result_of(Counter(), order) == 3
    assert result_of(count, {"number": 1}) == "the handler was not called: value.lines is missing"


def test_other_hints_leave_the_argument_unchanged() -> None:
    def simple(value: int) -> Any:
        return value

    def unresolvable(value: Number) -> Any:
        return value

    assert result_of(simple, "text") == result_of(unresolvable, "text") == "text"


def test_pydantic_models_are_sent_and_received() -> None:
    pydantic = pytest.importorskip("pydantic")

    class Sale(pydantic.BaseModel, strict=True):
        day: date = pydantic.Field(alias="saleDay")

    def book(sales):
        return {"first": sales[0], "year": sales[0].day.year}

    book.__annotations__["sales"] = list[Sale]
    sale = Sale(saleDay=date(2026, 1, 2))
    assert result_of(book, [sale]) == {"first": {"saleDay": "2026-01-02"}, "year": 2026}
    assert answer(sale).value_as(Sale) == sale
    assert result_of(book, [{}]).startswith("the handler was not called: value[0] is not a valid Sale")
