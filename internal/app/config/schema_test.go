package config

import (
	"encoding/json"
	"strings"
	"testing"
)

// objectWithEveryKey returns an object with a value for each key of a schema.
func objectWithEveryKey(p *schemaProperty) map[string]any {
	object := map[string]any{}
	for key, child := range p.Properties {
		switch {
		case child.allowsType("object"):
			object[key] = objectWithEveryKey(child)
		case child.allowsType("array"):
			object[key] = []any{}
		case child.allowsType("boolean"):
			object[key] = true
		case child.allowsType("string"):
			object[key] = "x"
		default:
			object[key] = json.Number("1")
		}
	}
	return object
}

// unreadKeys reads a section with every key, and returns those that were not read.
func unreadKeys(backend, provider string) (paths []string) {
	section, server := objectWithEveryKey(sectionSchema), objectWithEveryKey(serverSchema)
	section["CacheBackend"], section["Servers"], server["ProviderType"] = backend, []any{server}, provider
	jsonObject{values: section}.deleteKeys(inheritedObjects...) // each server reads a copy; see below
	objects := map[string]map[string]any{}
	var collect func(path string, object map[string]any)
	collect = func(path string, object map[string]any) {
		objects[path] = object
		for key := range object {
			if part := objectAt(object, key); part != nil {
				collect(path+key+".", part)
			}
		}
	}
	collect("", section)
	objects["Servers.ManagedIdentity."] = objectAt(server, "ManagedIdentity")
	doc, c, cfg := &configDocument{section: jsonObject{values: section}}, newChecker(Options{Sidecar: true}), new(Config)
	for key, read := range map[string]func(jsonObject){
		"ResilienceConfig": func(e jsonObject) { readResilience(c, e) },
		"TokenBudget":      func(e jsonObject) { e.decode(new(Budget)) },
	} {
		objects["Servers."+key+"."] = objectWithEveryKey(serverSchema.Properties[key])
		read(jsonObject{values: objects["Servers."+key+"."]})
	}
	readSection(c, cfg, doc)
	for path, object := range objects {
		for key := range object {
			paths = append(paths, path+key)
		}
	}
	for _, err := range c.errs {
		if strings.HasPrefix(err.Message, "cannot be used with ProviderType") {
			paths = append(paths, "Servers."+err.Key)
		}
	}
	return paths
}

// A key that the schema accepts but no code reads would be silently ignored or wrongly refused.
func TestSchema_EveryKeyIsRead(t *testing.T) {
	kinds := [][2]string{{BackendRedis, "auto"}, {BackendGossip, ProviderManagedIdentity}, {BackendRedis, ProviderGoogle}, {BackendRedis, ProviderAWS}}
	unread := map[string]int{}
	for _, kind := range kinds {
		for _, path := range unreadKeys(kind[0], kind[1]) {
			unread[path]++
		}
	}
	for _, key := range []string{"Enabled", "ConfigVersion", "Servers"} {
		delete(unread, key) // these keys are read without being removed
	}
	for path, n := range unread {
		if n == len(kinds) {
			t.Errorf("nothing reads %s", path)
		}
	}
}
