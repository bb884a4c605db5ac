package rollcall

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"strings"
)

// A float64 has every integer below exactIntegers, a number of exactDigits digits.
const (
	exactIntegers = 1 << 53
	exactDigits   = 16
)

// decodeJSON is [json.Unmarshal], except that an interface value receives a [json.Number] in place of
// a float64 that could round an integer.
func decodeJSON(data []byte, output any) error {
	// A Decoder would accept trailing data.
	if !hasLongNumber(data) || !json.Valid(data) {
		return json.Unmarshal(data, output)
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	err := decoder.Decode(output)
	restoreFloats(reflect.ValueOf(output))
	return err
}

func hasLongNumber(data []byte) bool {
	digits := 0
	for _, b := range data {
		if digits++; b < '0' || b > '9' {
			digits = 0
		} else if digits == exactDigits {
			return true
		}
	}
	return false
}

// restoreFloats undoes UseNumber for all numbers in v but the large integers.
func restoreFloats(v reflect.Value) {
	if !v.IsValid() || reflect.PointerTo(v.Type()).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		number, isNumber := v.Interface().(json.Number)
		if !isNumber {
			restoreFloats(v.Elem())
		} else if f, err := number.Float64(); err == nil && (math.Abs(f) < exactIntegers || strings.ContainsAny(string(number), ".eE")) {
			v.Set(reflect.ValueOf(f))
		}
	case reflect.Pointer:
		restoreFloats(v.Elem())
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			restoreFloats(v.Index(i))
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() || field.Anonymous && value.Kind() == reflect.Struct {
				restoreFloats(value)
			}
		}
	case reflect.Map:
		// The values of a map cannot be changed in place.
		entry := reflect.New(v.Type().Elem()).Elem()
		for key, value := range v.Seq2() {
			entry.Set(value)
			restoreFloats(entry)
			v.SetMapIndex(key, entry)
		}
	}
}
