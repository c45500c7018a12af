package config

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/doctest"
)

const docsFile = "../../../docs/reference/configuration.md"

// TestDocs_TablesMatchTheSchema checks that the tables in docs/reference/configuration.md match
// schema.json.
func TestDocs_TablesMatchTheSchema(t *testing.T) {
	for name, table := range generateTables(t) {
		doctest.CheckSection(t, docsFile, name, table)
	}
}

// keyTableSpec describes one generated table. The table lists the keys of an object in schema.json,
// starting at the key from if that is set.
type keyTableSpec struct {
	name, object, from string
	scope              keyScope
}

// keyTableSpecs are in the order of schema.json, which is the order in which users should read the
// keys.
var keyTableSpecs = []keyTableSpec{
	{"section", "", "", inSection},
	{"archive", "/$defs/server", "Name", inServer},
	{"token", "/$defs/server", "ProviderType", inServer},
	{"private key", "/$defs/server", "PrivateKeyFile", 0},
	{"certificates", "/$defs/server", "VerifySSL", 0},
	{"azure", "/$defs/server", "TenantId", 0},
	{"aws", "/$defs/server", "UseInstanceProfile", 0},
	{"google", "/$defs/server", "ServiceAccount", 0},
	{"redis", "/$defs/redis", "", 0},
	{"gossip", "/$defs/gossip", "", 0},
	{"gossip TLS", "/$defs/gossip/properties/TLS", "", 0},
	{"proxy", "/$defs/proxy", "", 0},
	{"listen TLS", "/$defs/listenTLS", "", 0},
	{"budget", "/$defs/budget", "", 0},
	{"resilience", "/$defs/resilience", "", 0},
}

func generateTables(t *testing.T) map[string]string {
	t.Helper()
	root := sectionSchema
	server := root.Properties["Servers"].Items
	objects := map[string]*schemaProperty{
		"": root, "/$defs/server": server, "/$defs/proxy": root.Properties["Proxy"],
		"/$defs/redis": root.Properties["Redis"], "/$defs/gossip": root.Properties["Gossip"],
		"/$defs/gossip/properties/TLS": root.Properties["Gossip"].Properties["TLS"], "/$defs/listenTLS": root.Properties["ListenTLS"],
		"/$defs/budget": server.Properties["TokenBudget"], "/$defs/resilience": server.Properties["ResilienceConfig"],
	}
	orders, limits := keyOrders(t)
	all := map[string]string{}
	for i, p := range keyTableSpecs {
		keys := orders[p.object+"/properties"]
		if i+1 < len(keyTableSpecs) && keyTableSpecs[i+1].object == p.object {
			keys = keys[:slices.Index(keys, keyTableSpecs[i+1].from)]
		}
		keys = keys[max(0, slices.Index(keys, p.from)):]
		all[p.name] = keyTable(objects[p.object], keys, p.scope, func(key string) string { return limits[p.object+"/properties/"+key] })
	}
	return all
}

// keyTable formats keys as a Markdown table. If in is not zero, it adds a column for their legacy
// spellings.
func keyTable(p *schemaProperty, keys []string, in keyScope, limit func(key string) string) string {
	head := []string{"key", "value", "default", "what it does"}
	if in != 0 {
		head = append(head, "also accepted")
	}
	text := tableRow(head...) + "|" + strings.Repeat("---|", len(head)) + "\n"
	for _, key := range keys {
		child := p.Properties[key]
		description := descriptionText(child)
		if in == inServer && child.Type == "object" && sectionSchema.Properties[key] != nil {
			description = "Overrides the keys that it contains for this server. The other keys come from the section's `" + key + "`."
		}
		cells := []string{"`" + key + "`", valueText(child, limit(key)), defaultText(child), description, aliasText(key, in)}
		text += tableRow(cells[:len(head)]...)
	}
	return text
}

func tableRow(cells ...string) string {
	text := "|"
	for _, cell := range cells {
		text += strings.TrimSuffix(" "+cell, " ") + " |"
	}
	return text + "\n"
}

// valueText describes the allowed values of a property: its enum values, its bounds, or its type.
func valueText(p *schemaProperty, limit string) string {
	known := map[string]string{
		"the path of a file": "file", "the path of a PEM file": "PEM file", "true, false, or the path of a CA file": "boolean or CA file",
		"an IP address": "IP address", "host:port": "host:port", "the name of an environment variable": "variable",
		"boolean": "boolean", "string": "text", "array": "list", "object": "object",
	}
	kind, _ := p.Type.(string)
	text := cmp.Or(known[p.Allowed], known[kind])
	switch {
	case len(p.Enum) > 0:
		text = "`" + strings.Join(p.Enum, "` `") + "`"
	case p.Minimum != nil && p.Maximum != nil:
		text = fmt.Sprintf("%s to %s", *p.Minimum, *p.Maximum)
	case strings.Contains(p.Allowed, " URL"):
		text = "URL"
	}
	if limit != "" {
		text += ", up to " + limit
	}
	return text
}

// keyOrders returns the keys of each object in schema.json, in file order, and the maximum length
// of each string or list. Both maps are keyed by the path in the schema.
func keyOrders(t *testing.T) (orders map[string][]string, limits map[string]string) {
	t.Helper()
	orders, limits = map[string][]string{}, map[string]string{}
	dec := json.NewDecoder(bytes.NewReader(schemaJSON))
	token := func() json.Token {
		next, err := dec.Token()
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	var walk func(path string)
	walk = func(path string) {
		switch next := token(); next {
		default:
			if object, keyword := filepath.Split(path); strings.HasPrefix(keyword, "max") && keyword != "maximum" {
				limits[strings.TrimSuffix(object, "/")] = fmt.Sprint(next)
			}
		case json.Delim('{'):
			for dec.More() {
				key, _ := token().(string)
				orders[path] = append(orders[path], key)
				walk(path + "/" + key)
			}
			token()
		case json.Delim('['):
			for dec.More() {
				walk(path + "/-")
			}
			token()
		}
	}
	walk("")
	return orders, limits
}

func defaultText(p *schemaProperty) string {
	switch d := p.Default.(type) {
	case nil:
		return p.DefaultText
	case string:
		if d == "" {
			return "`\"\"`"
		}
		return "`" + d + "`"
	case []any:
		words := make([]string, len(d))
		for i, v := range d {
			words[i] = fmt.Sprintf("`%v`", v)
		}
		return strings.Join(words, " ")
	case map[string]any:
		return ""
	}
	return fmt.Sprintf("`%v`", p.Default)
}

func descriptionText(p *schemaProperty) string {
	if p.Sidecar {
		return "Sidecar only. " + p.Description
	}
	return p.Description
}

func aliasText(key string, in keyScope) string {
	var old []string
	for _, a := range legacyKeys {
		if a.renamedTo == key && a.scope&in != 0 {
			old = append(old, "`"+a.key+"`")
		}
	}
	if key == "Redis" && in == inSection {
		old = append(old, "`RedisUrl`: `redis://`, `rediss://` or `unix://`")
	}
	return strings.Join(old, " ")
}

// TestDocs_ExamplesAreAccepted parses every JSON block in docs/reference/configuration.md. It
// creates the files that the examples name.
func TestDocs_ExamplesAreAccepted(t *testing.T) {
	raw, err := os.ReadFile(docsFile)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	getenv := fakeEnv("AZURE_SECRET", "01234567890123456789", "KEYCLOAK_SECRET", "01234567890123456789", "REDIS_PASSWORD", "p")
	blocks := regexp.MustCompile("(?s)```json\n(.*?)```").FindAllStringSubmatch(string(raw), -1)
	if len(blocks) < 2 {
		t.Fatalf("%d JSON blocks", len(blocks))
	}
	for i, block := range blocks {
		text := regexp.MustCompile(`"/(run/secrets|etc/orthanc-oauth)/([a-z.-]+)"`).ReplaceAllStringFunc(block[1], func(path string) string {
			name := filepath.Join(dir, filepath.Base(strings.Trim(path, `"`)))
			if err := os.WriteFile(name, []byte(strings.Repeat("A", 43)+"=\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			return strconv.Quote(name)
		})
		opts := Options{Expand: true, Getenv: getenv, Sidecar: strings.Contains(text, "UsersFile")}
		if _, err := Parse([]byte(text), opts); err != nil {
			t.Errorf("example %d: %v\n%s", i+1, err, text)
		}
	}
}

// TestSchema_DefaultsAreWithinTheSchema also checks that every key has a description, because the
// generated table would otherwise have an empty cell.
func TestSchema_DefaultsAreWithinTheSchema(t *testing.T) {
	cfg := mustParse(t, withServer(``, `"Redis": {}, "Gossip": {}, "Proxy": {}, "ResilienceConfig": {}, `), Options{})
	text, err := json.Marshal(cfg.Redacted())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Parse(text, Options{}); err != nil {
		t.Errorf("the defaults are refused: %v", err)
	}
	root := sectionSchema
	checkDescriptions(t, "", root)
}

func checkDescriptions(t *testing.T, path string, p *schemaProperty) {
	t.Helper()
	if p.Description == "" {
		t.Errorf("%s has no description", path)
	}
	for key, child := range p.Properties {
		checkDescriptions(t, path+"."+key, child)
	}
	if p.Items != nil && p.Items.Properties != nil {
		checkDescriptions(t, path+"[]", p.Items)
	}
}
