package config

import (
	"encoding/json"
	"strings"
	"testing"
)

// everyKey returns an object with a value for each key of a schema.
func everyKey(p *property) map[string]any {
	object := map[string]any{}
	for key, child := range p.Properties {
		switch {
		case child.is("object"):
			object[key] = everyKey(child)
		case child.is("array"):
			object[key] = []any{}
		case child.is("boolean"):
			object[key] = true
		case child.is("string"):
			object[key] = "x"
		default:
			object[key] = json.Number("1")
		}
	}
	return object
}

// unreadKeys reads a section with every key, and returns those that were not read.
func unreadKeys(backend, provider string) (paths []string) {
	section, server := everyKey(sectionSchema), everyKey(serverSchema)
	section["CacheBackend"], section["Servers"], server["ProviderType"] = backend, []any{server}, provider
	element{object: section}.drop(ofEveryServer...) // each server reads a copy; see below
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
	doc, c, cfg := &document{section: element{object: section}}, newChecker(Options{Sidecar: true}), new(Config)
	for key, read := range map[string]func(element){
		"ResilienceConfig": func(e element) { readResilience(c, e) },
		"TokenBudget":      func(e element) { e.decode(new(Budget)) },
	} {
		objects["Servers."+key+"."] = everyKey(serverSchema.Properties[key])
		read(element{object: objects["Servers."+key+"."]})
	}
	readSection(c, cfg, doc)
	for path, object := range objects {
		for key := range object {
			paths = append(paths, path+key)
		}
	}
	for _, err := range c.errs {
		if strings.HasPrefix(err.Message, "is of no use with ProviderType") {
			paths = append(paths, "Servers."+err.Key)
		}
	}
	return paths
}

// A key that the schema accepts and no code reads would be ignored in silence, or refused.
func TestSchema_EveryKeyIsRead(t *testing.T) {
	kinds := [][2]string{{BackendRedis, "auto"}, {BackendGossip, ManagedIdentities}, {BackendRedis, GoogleAccounts}, {BackendRedis, AWSSessions}}
	unread := map[string]int{}
	for _, kind := range kinds {
		for _, path := range unreadKeys(kind[0], kind[1]) {
			unread[path]++
		}
	}
	for _, key := range []string{"Enabled", "ConfigVersion", "Servers"} {
		delete(unread, key) // it is used without being taken out
	}
	for path, n := range unread {
		if n == len(kinds) {
			t.Errorf("nothing reads %s", path)
		}
	}
}
