package raftq

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"unicode/utf8"
)

// maxValueDepth is the server's limit on nested arrays and objects.
const maxValueDepth = 100

var (
	jsonMarshalerType = reflect.TypeFor[json.Marshaler]()
	textMarshalerType = reflect.TypeFor[encoding.TextMarshaler]()
	// encodedFieldsByType caches the result of encodedFields.
	encodedFieldsByType sync.Map
)

// encodeValue encodes a value of the application. It fails where encoding/json would silently change the value, and where a
// method of the value panics, because a retry would repeat the work and panic again.
func encodeValue(value any) (encoded json.RawMessage, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			encoded, err = nil, fmt.Errorf("panic: %v", cause)
		}
	}()

	// Encoding comes first, because it rejects cycles.
	if encoded, err = encodeJSON(value); err != nil {
		return nil, err
	}
	if depthOf(encoded) > maxValueDepth {
		return nil, fmt.Errorf("arrays and objects can be nested at most %d deep", maxValueDepth)
	}
	return encoded, findLoss(reflect.ValueOf(value), 0)
}

func depthOf(encoded []byte) (deepest int) {
	depth, isInString := 0, false
	for index := 0; index < len(encoded); index++ {
		switch character := encoded[index]; {
		case character == '\\':
			index++
		case character == '"':
			isInString = !isInString
		case isInString:
		case character == '[' || character == '{':
			depth++
			deepest = max(deepest, depth)
		case character == ']' || character == '}':
			depth--
		}
	}
	return deepest
}

// findLoss looks for the invalid text that encoding/json replaces, and for the structs that it turns into {}.
func findLoss(value reflect.Value, depth int) error {
	// Only a field that encoding/json skips, such as one that another field shadows, can lead deeper.
	if !value.IsValid() || depth > 2*maxValueDepth || encodesItself(value) {
		return nil
	}

	switch value.Kind() {
	case reflect.String:
		if !utf8.ValidString(value.String()) {
			return errors.New("a string is not valid UTF-8; send binary data as []byte")
		}
	case reflect.Pointer, reflect.Interface:
		return findLoss(value.Elem(), depth)
	case reflect.Slice, reflect.Array:
		return findLossInList(value, depth+1)
	case reflect.Map:
		return findLossInMap(value, depth+1)
	case reflect.Struct:
		if len(encodedFields(value.Type())) == 0 && hasHiddenData(value) {
			return fmt.Errorf("%s has no exported field, so it would arrive empty; export its fields, or give it a MarshalJSON method", value.Type())
		}
		return findLossInFields(value, depth+1)
	}
	return nil
}

func findLossInList(list reflect.Value, depth int) (err error) {
	if kind := list.Type().Elem().Kind(); kind >= reflect.Bool && kind <= reflect.Float64 {
		return nil
	}
	for index := 0; index < list.Len() && err == nil; index++ {
		err = findLoss(list.Index(index), depth)
	}
	return err
}

func findLossInMap(entries reflect.Value, depth int) (err error) {
	for entry := entries.MapRange(); err == nil && entry.Next(); {
		err = errors.Join(findLoss(entry.Key(), depth), findLoss(entry.Value(), depth))
	}
	return err
}

func findLossInFields(value reflect.Value, depth int) error {
	for _, field := range encodedFields(value.Type()) {
		// A nil embedded pointer has no fields to encode.
		if member, err := value.FieldByIndexErr(field.Index); err == nil {
			if err := findLoss(member, depth); err != nil {
				return fmt.Errorf("field %s: %w", field.Name, err)
			}
		}
	}
	return nil
}

// encodedFields includes the fields of embedded structs in place of those structs.
func encodedFields(structType reflect.Type) []reflect.StructField {
	if cached, found := encodedFieldsByType.Load(structType); found {
		return cached.([]reflect.StructField)
	}

	var fields []reflect.StructField
	for _, field := range reflect.VisibleFields(structType) {
		target := field.Type
		if target.Kind() == reflect.Pointer {
			target = target.Elem()
		}
		isEmbeddedStruct := field.Anonymous && target.Kind() == reflect.Struct
		if field.IsExported() && !isEmbeddedStruct && !isOmitted(structType, field.Index) {
			fields = append(fields, field)
		}
	}
	encodedFieldsByType.Store(structType, fields)
	return fields
}

// isOmitted reports whether a field, or an embedded struct that leads to it, has the tag "-".
func isOmitted(structType reflect.Type, index []int) bool {
	return len(index) > 0 && (structType.FieldByIndex(index).Tag.Get("json") == "-" || isOmitted(structType, index[:len(index)-1]))
}

// hasHiddenData is false for a struct with any exported field. Its other fields are private by choice, as in generated code.
func hasHiddenData(value reflect.Value) bool {
	for index := range value.NumField() {
		if value.Type().Field(index).IsExported() {
			return false
		}
	}
	return !value.IsZero()
}

func encodesItself(value reflect.Value) bool {
	target := value.Type()
	if value.CanAddr() && target.Kind() != reflect.Pointer && target.Kind() != reflect.Interface {
		target = reflect.PointerTo(target)
	}
	return target.NumMethod() > 0 && (target.Implements(jsonMarshalerType) || target.Implements(textMarshalerType))
}
