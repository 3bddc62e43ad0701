package quokka

// Records do not leave their members to encoding/json, which takes "Balance" for "balance", a
// missing amount for 0 and an empty list for none, and whose tags cannot hold every name.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// As reads JSON as a type: details of a rejection, a response in a bulk, the state of an event, or
// an any. Numbers that end up in an any are a [json.Number], so integers stay exact.
func As[Wanted any](value any) (Wanted, error) {
	var wanted Wanted
	text, err := json.Marshal(value)
	if err == nil {
		err = decode(text, &wanted)
	}
	return wanted, err
}

// Ptr gives a pointer to the value, for members that may be left out or null.
func Ptr[Value any](value Value) *Value {
	return &value
}

// decode reads one JSON value into what target points to. No text counts as null.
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

// The tag of a field is required:"name" or optional:"name". A last field without one is a map of
// all other members.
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

// unmarshalOthers passes over members of another kind: a newer schema may have named them.
func unmarshalOthers(members map[string]json.RawMessage, others reflect.Value) error {
	others.Set(reflect.MakeMap(others.Type()))
	for name, member := range members {
		value := reflect.New(others.Type().Elem())
		var misfit *json.UnmarshalTypeError
		if err := decode(member, value.Interface()); err == nil {
			others.SetMapIndex(reflect.ValueOf(name), value.Elem())
		} else if errors.As(err, &misfit) && strings.HasPrefix(misfit.Value, "number ") {
			// It names the number where that is of the right kind, and out of range.
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
