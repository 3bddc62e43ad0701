package quokka

// Records encode and decode their own fields. encoding/json matches "Balance" to "balance", treats
// a missing amount as 0 and an empty list as absent, and its tags cannot express every name.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// As decodes JSON into a type. Use it for rejection details, a bulk response, an event's state, or
// an any. Numbers decoded into an any are a [json.Number], so integers stay exact.
func As[Wanted any](value any) (Wanted, error) {
	var wanted Wanted
	text, err := json.Marshal(value)
	if err == nil {
		err = decode(text, &wanted)
	}
	return wanted, err
}

// Ptr returns a pointer to the value, for optional or nullable fields.
func Ptr[Value any](value Value) *Value {
	return &value
}

// decode decodes one JSON value into target. Empty input counts as null.
func decode(text []byte, target any) error {
	if raw, isRaw := target.(*json.RawMessage); isRaw {
		*raw = text
		return nil
	}
	if len(text) == 0 || string(text) == "null" {
		place := reflect.ValueOf(target).Elem()
		if place.Kind() != reflect.Pointer && place.Kind() != reflect.Interface {
			return errors.New("a value is missing")
		}
		place.Set(reflect.Zero(place.Type()))
		return nil
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(target)
}

// A field's tag is required:"name" or optional:"name". A final untagged field is a map of all
// additional properties.
func memberOf(field reflect.StructField) (name string, isOptional bool) {
	if name, isOptional = field.Tag.Lookup("optional"); isOptional {
		return name, true
	}
	return field.Tag.Get("required"), false
}

func marshalRecord(record any) ([]byte, error) {
	fields, members := reflect.ValueOf(record), map[string]any{}
	for index := fields.NumField() - 1; index >= 0; index-- {
		field, value := fields.Type().Field(index), fields.Field(index)
		if field.Tag == "" {
			others := plain(value)
			if failed, isFailed := others.(unwritable); isFailed {
				return nil, failed.fault
			}
			members = others.(map[string]any)
		} else if name, isOptional := memberOf(field); !isOptional || !value.IsNil() {
			members[name] = plain(value)
		}
	}
	return json.Marshal(members)
}

func unmarshalRecord(text []byte, record any) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(text, &members); err != nil {
		return err
	}
	fields := reflect.ValueOf(record).Elem()
	fields.Set(reflect.Zero(fields.Type()))
	for index := 0; index < fields.NumField(); index++ {
		field, target := fields.Type().Field(index), fields.Field(index).Addr().Interface()
		if field.Tag == "" {
			return unmarshalOthers(members, fields.Field(index))
		}
		name, isOptional := memberOf(field)
		if member, isThere := members[name]; isThere || !isOptional {
			if err := decode(member, target); err != nil {
				return fmt.Errorf("%s.%s: %w", fields.Type().Name(), field.Name, err)
			}
		}
		delete(members, name)
	}
	return nil
}

// unmarshalOthers skips properties of another type, which a newer schema may have declared.
func unmarshalOthers(members map[string]json.RawMessage, others reflect.Value) error {
	others.Set(reflect.MakeMap(others.Type()))
	for name, member := range members {
		value := reflect.New(others.Type().Elem())
		var misfit *json.UnmarshalTypeError
		if err := decode(member, value.Interface()); err == nil {
			others.SetMapIndex(reflect.ValueOf(name), value.Elem())
		} else if errors.As(err, &misfit) && strings.HasPrefix(misfit.Value, "number ") {
			// The error includes the number only if it has the right type but is out of range.
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
