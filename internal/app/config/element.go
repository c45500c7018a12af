package config

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// jsonObject is an object of the file and where it stands. What is read is taken out of it, so
// that what is left is of no use.
type jsonObject struct {
	path   keyPath
	values map[string]any
}

func (e jsonObject) keys() []string { return slices.Sorted(maps.Keys(e.values)) }

func (e jsonObject) has(key string) bool {
	_, given := e.values[key]
	return given
}

// take returns the value of a key, or nil.
func (e jsonObject) take(key string) any {
	value := e.values[key]
	delete(e.values, key)
	return value
}

func (e jsonObject) deleteKeys(keys ...string) {
	maps.DeleteFunc(e.values, func(key string, _ any) bool { return slices.Contains(keys, key) })
}

// takeString takes a string, and reports whether there was one.
func (e jsonObject) takeString(key string) (value string, given bool) {
	value, given = e.take(key).(string)
	return value, given
}

// takeObject takes an object; without it, the element has none.
func (e jsonObject) takeObject(key string) jsonObject {
	return jsonObject{e.path.child(key), objectAt(e.take(key))}
}

// decode takes values into the fields of a struct that are named like their keys, or say the
// key in a tag. Fields that are structs, or lists of them, are read by functions of their own.
// A number of seconds becomes a duration, and one of milliseconds where the key ends in Ms.
func (e jsonObject) decode(into any) {
	target := reflect.ValueOf(into).Elem()
	for _, f := range reflect.VisibleFields(target.Type()) {
		key := cmp.Or(f.Tag.Get("key"), f.Name)
		value, found := e.values[key]
		if !found || isNestedStruct(f.Type) {
			continue
		}
		if number, ok := value.(json.Number); ok && f.Type == reflect.TypeFor[time.Duration]() {
			unit := time.Second
			if strings.HasSuffix(key, "Ms") {
				unit = time.Millisecond
			}
			value = time.Duration(toFloat(number) * float64(unit))
		}
		text, err := json.Marshal(value)
		if err == nil && json.Unmarshal(text, target.FieldByIndex(f.Index).Addr().Interface()) == nil {
			delete(e.values, key)
		}
	}
}

func isNestedStruct(t reflect.Type) bool {
	return t.Kind() == reflect.Struct || t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct
}

// objectAt returns the object to which keys lead in a tree, or nil.
func objectAt(tree any, keys ...string) map[string]any {
	object, _ := tree.(map[string]any)
	for _, key := range keys {
		object, _ = object[key].(map[string]any)
	}
	return object
}

// listAt returns an array in an object, or nil.
func listAt(object map[string]any, key string) []any { return valueOr[[]any](object[key], nil) }

// valueOr returns a value if it has the type of the other one.
func valueOr[T any](value any, otherwise T) T {
	if v, ok := value.(T); ok {
		return v
	}
	return otherwise
}

// stringsOf returns a string, or the strings of an array.
func stringsOf(value any) (all []string) {
	for _, item := range valueOr(value, []any{value}) {
		if text, ok := item.(string); ok {
			all = append(all, text)
		}
	}
	return all
}
