package quokka

// encoding/json changes some values silently: it writes a large float as an integer, replaces bytes
// that are not UTF-8, and writes a struct without exported fields as {}.

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"unicode/utf8"
)

// No server accepts a tenth of this nesting, so a deeper value probably contains itself.
const depthMax = 1000

var (
	jsonMarshaler = reflect.TypeOf((*json.Marshaler)(nil)).Elem()
	textMarshaler = reflect.TypeOf((*encoding.TextMarshaler)(nil)).Elem()
)

// plain prepares a value of a generated type for encoding/json. Nil slices and maps become empty,
// except inside an any. If the value cannot be sent unchanged, marshaling the result fails.
func plain(value reflect.Value) any {
	var walk preparation
	if prepared := walk.prepare(value, false, 0); walk.fault == nil {
		return prepared
	}
	return unwritable{walk.fault}
}

type unwritable struct{ fault error }

func (u unwritable) MarshalJSON() ([]byte, error) {
	return nil, u.fault
}

type preparation struct {
	fault       error
	largeFloats int
}

func (p *preparation) prepare(value reflect.Value, isInAny bool, depth int) any {
	kind := value.Kind()
	isList := kind == reflect.Slice || kind == reflect.Array
	switch {
	case p.fault != nil:
		return nil
	case depth > depthMax:
		p.fault = errors.New("a value contains itself, or is nested too deeply")
		return nil
	case kind == reflect.Pointer || kind == reflect.Interface:
		if value.IsNil() {
			return nil
		}
		return p.prepare(value.Elem(), isInAny || kind == reflect.Interface, depth+1)
	case marshalsItself(value):
	case isInAny && (kind == reflect.Slice || kind == reflect.Map) && value.IsNil():
	case isList && value.Type().Elem().Kind() != reflect.Uint8:
		list := make([]any, value.Len())
		for index := range list {
			list[index] = p.prepare(value.Index(index), isInAny, depth+1)
		}
		return list
	case kind == reflect.Map && value.Type().Key().Kind() == reflect.String:
		members := make(map[string]any, value.Len())
		for each := value.MapRange(); each.Next(); {
			p.checkText(each.Key().String())
			members[each.Key().String()] = p.prepare(each.Value(), isInAny, depth+1)
		}
		return members
	case kind == reflect.Map || kind == reflect.Struct:
		p.checkParts(value, depth)
	case kind == reflect.String:
		p.checkText(value.String())
	case value.CanFloat() && math.Abs(value.Float()) >= 1<<53 && !math.IsInf(value.Float(), 0):
		// Without an exponent, the server would read an integer, which must fit in 64 bits.
		p.largeFloats++
		return json.Number(strconv.FormatFloat(value.Float(), 'e', -1, value.Type().Bits()))
	}
	if value.CanAddr() {
		// Its methods may have a pointer receiver.
		return value.Addr().Interface()
	}
	return value.Interface()
}

func marshalsItself(value reflect.Value) bool {
	methods := value.Type()
	if value.CanAddr() {
		methods = reflect.PointerTo(methods)
	}
	return methods.Implements(jsonMarshaler) || methods.Implements(textMarshaler)
}

func (p *preparation) checkText(text string) {
	if p.fault == nil && !utf8.ValidString(text) {
		p.fault = fmt.Errorf("%.40q is not UTF-8", text)
	}
}

// checkParts checks a struct or a map whose names only encoding/json knows how to write.
func (p *preparation) checkParts(value reflect.Value, depth int) {
	before, kind := p.largeFloats, value.Type()
	if value.Kind() == reflect.Map {
		for each := value.MapRange(); each.Next(); {
			p.prepare(each.Value(), true, depth+1)
		}
	} else {
		isHidden := kind.NumField() > 0
		for _, field := range reflect.VisibleFields(kind) {
			isHidden = isHidden && !field.IsExported()
			if isWritten(kind, field.Index) {
				if part, err := value.FieldByIndexErr(field.Index); err == nil && part.CanInterface() {
					p.prepare(part, true, depth+1)
				}
			}
		}
		if isHidden && p.fault == nil {
			p.fault = fmt.Errorf("%s has no exported fields, and would be sent as {}", kind)
		}
	}
	if p.largeFloats > before && p.fault == nil {
		p.fault = fmt.Errorf("a large float in %s would be sent as an integer: use map[string]any", kind)
	}
}

// isWritten reports whether a field is not embedded, and no tag on its path omits it.
func isWritten(kind reflect.Type, path []int) bool {
	for length := range path {
		if kind.FieldByIndex(path[:length+1]).Tag.Get("json") == "-" {
			return false
		}
	}
	return !kind.FieldByIndex(path).Anonymous
}
