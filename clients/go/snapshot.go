package raftq

import (
	"bytes"
	"encoding/json"
	"reflect"
	"time"
)

var timeType = reflect.TypeFor[time.Time]()

// snapshot returns a value that later changes to the original do not affect. It is a deep copy, because middleware must see
// the original type. A value that cannot be copied is encoded instead.
func snapshot(value any) any {
	copied := value
	if detach(reflect.ValueOf(&copied).Elem(), 0) {
		return copied
	}
	if encoded, err := encodeValue(value); err == nil {
		return encoded
	}
	return value // The submission reports the error.
}

// detach replaces everything that value refers to, and that encoding/json would visit, with a copy. It reports whether
// that was possible.
func detach(value reflect.Value, depth int) bool {
	kind := value.Kind()
	switch {
	case depth > 4*maxValueDepth:
		return false // The value probably contains itself.
	case !hasParts(kind) || value.IsZero():
		return true
	case hasPrivateState(value):
		return detachThroughJSON(value)
	case kind == reflect.Struct:
		return detachFields(value, depth+1)
	case !value.CanSet():
		return false // An embedded pointer to an unexported type.
	case kind == reflect.Map:
		return detachMap(value, depth+1)
	case kind == reflect.Pointer:
		target, ok := detachedCopy(value.Elem(), depth+1)
		value.Set(target.Addr())
		return ok
	case kind == reflect.Interface:
		target, ok := detachedCopy(value.Elem(), depth+1)
		value.Set(target)
		return ok
	}
	return detachList(value, depth+1)
}

func hasParts(kind reflect.Kind) bool {
	switch kind {
	case reflect.Array, reflect.Interface, reflect.Map, reflect.Pointer, reflect.Slice, reflect.Struct:
		return true
	}
	return false
}

// hasPrivateState recognizes a struct that encodes itself, such as big.Int. A time never changes, and JSON would lose its zone.
func hasPrivateState(value reflect.Value) bool {
	target := reflect.Indirect(value)
	return target.Kind() == reflect.Struct && target.Type() != timeType && encodesItself(value)
}

func detachedCopy(value reflect.Value, depth int) (reflect.Value, bool) {
	copied := reflect.New(value.Type()).Elem()
	copied.Set(value)
	return copied, detach(copied, depth)
}

func detachFields(value reflect.Value, depth int) bool {
	for index := range value.NumField() {
		field := value.Type().Field(index)
		isEncoded := (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-"
		if isEncoded && !detach(value.Field(index), depth) {
			return false
		}
	}
	return true
}

func detachList(list reflect.Value, depth int) bool {
	if list.Kind() == reflect.Slice {
		list.Set(reflect.AppendSlice(reflect.MakeSlice(list.Type(), 0, list.Len()), list))
	}
	for index := 0; index < list.Len() && hasParts(list.Type().Elem().Kind()); index++ {
		if !detach(list.Index(index), depth) {
			return false
		}
	}
	return true
}

func detachMap(entries reflect.Value, depth int) bool {
	copied := reflect.MakeMapWithSize(entries.Type(), entries.Len())
	for entry := entries.MapRange(); entry.Next(); {
		item, ok := detachedCopy(entry.Value(), depth)
		if !ok {
			return false
		}
		copied.SetMapIndex(entry.Key(), item)
	}
	entries.Set(copied)
	return true
}

func detachThroughJSON(value reflect.Value) bool {
	if !value.CanSet() {
		return false
	}

	copied := reflect.New(value.Type())
	encoded, err := encodeValue(value.Addr().Interface())
	if err != nil || json.Unmarshal(encoded, copied.Interface()) != nil {
		return false
	}
	value.Set(copied.Elem())
	again, err := encodeValue(copied.Interface())
	return err == nil && bytes.Equal(encoded, again)
}
