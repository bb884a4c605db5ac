package rollcall

import (
	"encoding/json"
	"testing"
)

func TestLargeIntegersAreNotRounded(t *testing.T) {
	client := new(mockNode).client(t, Config{})
	echo := func(payload string) Request { return Request{Payload: []byte(payload)} }

	values, err := CallJSON[any](t.Context(), client, echo(`[9007199254740993, -9007199254740993, 18446744073709551615,
		9007199254740991, 1, 0.30000000000000004, 1e20, "12345678901234567", null]`), nil)
	check(t, err)
	equal(t, values, any([]any{
		json.Number("9007199254740993"), json.Number("-9007199254740993"), json.Number("18446744073709551615"),
		9007199254740991.0, 1.0, 0.30000000000000004, 1e20, "12345678901234567", nil,
	}))

	type embedded struct{ Count any }
	type record struct {
		embedded
		ID     uint64
		Number json.Number
		Raw    json.RawMessage
		Nested map[string]struct{ Values [2]any }
		Next   *record
		hidden any
	}
	decoded, err := CallJSON[record](t.Context(), client, echo(`{"Count": 1, "ID": 9007199254740993, "Number": 2, "Raw": 3,
		"Nested": {"a": {"Values": [4, 9007199254740993]}}, "Next": {"Count": {"b": 5, "c": null}}}`), nil)
	check(t, err)
	equal(t, decoded, record{
		embedded: embedded{1.0}, ID: 9007199254740993, Number: "2", Raw: json.RawMessage("3"),
		Nested: map[string]struct{ Values [2]any }{"a": {[2]any{4.0, json.Number("9007199254740993")}}},
		Next:   &record{embedded: embedded{map[string]any{"b": 5.0, "c": nil}}},
		hidden: nil,
	})

	_, err = CallJSON[any](t.Context(), client, echo("9007199254740993 1"), nil)
	wantFailure(t, err, ReasonReplyLost, Executed)
}
