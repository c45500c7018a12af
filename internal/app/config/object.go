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

// jsonObject is an object in the configuration, together with its path. Reading a key removes it,
// so the keys that remain at the end are those that nothing uses.
type jsonObject struct {
	path   keyPath
	values map[string]any
}

func (o jsonObject) keys() []string { return slices.Sorted(maps.Keys(o.values)) }

func (o jsonObject) has(key string) bool {
	_, given := o.values[key]
	return given
}

// take removes a key and returns its value, or nil if the key is absent.
func (o jsonObject) take(key string) any {
	value := o.values[key]
	delete(o.values, key)
	return value
}

func (o jsonObject) deleteKeys(keys ...string) {
	maps.DeleteFunc(o.values, func(key string, _ any) bool { return slices.Contains(keys, key) })
}

// takeString removes a key and returns its value, and reports whether the value was a string.
func (o jsonObject) takeString(key string) (value string, given bool) {
	value, given = o.take(key).(string)
	return value, given
}

// takeObject removes a key and returns the nested object. If there is no such object, the result
// has nil values.
func (o jsonObject) takeObject(key string) jsonObject {
	return jsonObject{o.path.child(key), objectAt(o.take(key))}
}

// decode moves values into the struct that into points to. A field receives the key that equals its
// Go name or its "key" tag, so renaming a field requires a tag. Fields that are structs or slices
// of structs are skipped, because they have their own read functions. A number for a time.Duration
// is in seconds, or in milliseconds if the key ends in Ms.
func (o jsonObject) decode(into any) {
	target := reflect.ValueOf(into).Elem()
	for _, f := range reflect.VisibleFields(target.Type()) {
		key := cmp.Or(f.Tag.Get("key"), f.Name)
		value, found := o.values[key]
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
			delete(o.values, key)
		}
	}
}

func isNestedStruct(t reflect.Type) bool {
	return t.Kind() == reflect.Struct || t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct
}

// objectAt follows keys through nested objects, and returns the object at the end or nil.
func objectAt(tree any, keys ...string) map[string]any {
	object, _ := tree.(map[string]any)
	for _, key := range keys {
		object, _ = object[key].(map[string]any)
	}
	return object
}

// listAt returns the array at a key of an object, or nil.
func listAt(object map[string]any, key string) []any { return valueOr[[]any](object[key], nil) }

// valueOr returns value if it has type T, and otherwise its second argument.
func valueOr[T any](value any, otherwise T) T {
	if v, ok := value.(T); ok {
		return v
	}
	return otherwise
}

// stringsOf returns the strings in value, which may be a single string or an array.
func stringsOf(value any) (all []string) {
	for _, item := range valueOr(value, []any{value}) {
		if text, ok := item.(string); ok {
			all = append(all, text)
		}
	}
	return all
}
