package config

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/internal/secret"
)

// redactedSection returns the section in its canonical place with secrets replaced.
func (d *configDocument) redactedSection() any {
	section := redactTree(d.section.values, sectionSchema)
	if d.root == nil {
		return section
	}
	return map[string]any{"DicomWeb": map[string]any{"OAuth": section}}
}

// unknownProperty stands for a value that the schema does not know, and that could be anything.
var unknownProperty = &schemaProperty{Secret: true}

// redactTree copies a tree and replaces what the schema marks as secret.
func redactTree(value any, p *schemaProperty) any {
	p = cmp.Or(p, unknownProperty)
	switch v := value.(type) {
	case map[string]any:
		object := make(map[string]any, len(v))
		for key, child := range v {
			object[key] = redactTree(child, p.child(key))
		}
		return object
	case []any:
		array := make([]any, len(v))
		for i, child := range v {
			array[i] = redactTree(child, p.Items)
		}
		return array
	}
	if p.Secret && value != "" {
		return secret.Redacted
	}
	if text, ok := value.(string); ok && p.URL {
		return HideQuery(text)
	}
	return value
}

// HideQuery returns a URL without its query, which may hold a key.
func HideQuery(text string) string {
	if before, _, found := strings.Cut(text, "?"); found {
		return before + "?..."
	}
	return text
}

// Fingerprint returns 8 hexadecimal digits that are the same for all instances which
// are configured the same, but for what is an instance's own. It says nothing of
// secrets: they are left out.
func (c *Config) Fingerprint() string {
	shared := maps.Clone(valueOr(objectAt(c.effective, "DicomWeb")["OAuth"], objectAt(c.effective)))
	if shared == nil {
		return "" // nothing is configured
	}
	maps.DeleteFunc(shared, func(key string, _ any) bool { return key == "LogLevel" || sectionSchema.Properties[key].Sidecar })
	gossip := maps.Clone(objectAt(shared, "Gossip"))
	for _, key := range []string{"Name", "BindAddr", "BindPort", "AdvertiseAddr", "AdvertisePort", "Peers"} {
		delete(gossip, key)
	}
	shared["Gossip"] = gossip
	if servers := listAt(shared, "Servers"); servers != nil {
		shared["Servers"] = slices.SortedFunc(slices.Values(servers), compareServerNames)
	}
	text, _ := json.Marshal(shared) //nolint:errchkjson // it was JSON before; the keys are sorted
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:4])
}

// Change is what tells two configurations apart. Servers are named; one that is off
// counts as absent.
type Change struct {
	Added, Changed, Removed []string
	Restart                 []string // keys that hold from start to end: "Gossip.BindPort"
}

// Compare returns what next changes. Only keys that mean something else count, and not
// how they are spelt, or what the files hold that they name.
func (c *Config) Compare(next *Config) (d Change) {
	if next.Idle != c.Idle {
		d.Restart = []string{next.Idle}
		return d
	}
	timeoutChanged := !c.settings.equalAt(next.settings, proxyTimeoutKey)
	for _, s := range next.Servers {
		switch {
		case serverNamed(c.Servers, s.Name) == nil:
			d.Added = append(d.Added, s.Name)
		case timeoutChanged, !c.settings.equalAt(next.settings, serverSettingKey(s.Name)):
			d.Changed = append(d.Changed, s.Name)
		}
	}
	for _, s := range c.Servers {
		if serverNamed(next.Servers, s.Name) == nil {
			d.Removed = append(d.Removed, s.Name)
		}
	}
	if identityServer := c.Redis.IdentityOf; slices.Contains(slices.Concat(d.Changed, d.Removed), identityServer) {
		d.Restart = append(d.Restart, serverSettingKey(identityServer)) // the connection has been made with it
	}
	all := maps.Clone(next.settings)
	maps.Copy(all, c.settings)
	for _, part := range slices.Sorted(maps.Keys(all)) {
		switch section, _, _ := strings.Cut(part, "."); {
		case c.Backend != next.Backend && (section == "Redis" || section == "Gossip"): // goes with CacheBackend, which is named
		case slices.Contains(reloadableKeys, section), part == proxyTimeoutKey:
		case !c.settings.equalAt(next.settings, part):
			d.Restart = append(d.Restart, part)
		}
	}
	return d
}

// IsZero reports whether the two mean the same to the servers.
func (d Change) IsZero() bool {
	return len(d.Added)+len(d.Changed)+len(d.Removed)+len(d.Restart) == 0
}

// proxyTimeoutKey stands outside of the servers, and each has it.
const proxyTimeoutKey = "Proxy.TimeoutSeconds"

// reloadableKeys are the other keys of the section that can change while an instance runs.
var reloadableKeys = append([]string{"Servers", "ConfigVersion", "LogLevel"}, inheritedObjects...)

func serverSettingKey(name string) string { return "Servers." + name }

// settingsSnapshot are the values of a configuration by their keys, secrets in them as they are.
type settingsSnapshot map[string]secret.Text

func (p settingsSnapshot) equalAt(other settingsSnapshot, part string) bool {
	return p[part].Reveal() == other[part].Reveal()
}

func (p settingsSnapshot) add(part string, value any) {
	text, err := json.Marshal(value)
	var plain any // in which 1 and 1.0 are the same number
	if err == nil && json.Unmarshal(text, &plain) == nil {
		text, _ = json.Marshal(plain) //nolint:errchkjson // it was JSON before
	}
	p[part] = secret.New(string(text))
}

// snapshotSettings takes a canonical section apart, whose defaults are filled in.
func (d *configDocument) snapshotSettings() settingsSnapshot {
	p := settingsSnapshot{}
	for key, value := range d.section.values {
		object, isObject := value.(map[string]any)
		switch {
		case key == "Servers":
		case isObject:
			for inner, value := range object {
				p.add(key+"."+inner, value)
			}
		default:
			p.add(key, value)
		}
	}
	for _, s := range d.serverObjects() {
		p.add(serverSettingKey(s.path.server), s.values)
	}
	return p
}

// addOrthanc adds what of the rest of orthanc.json this plugin goes by: Orthanc itself
// reads it once.
func (p settingsSnapshot) addOrthanc(o Orthanc) {
	p.add("DicomWeb.Root", o.DicomWebRoot)
	p.add("HttpProxy", o.HTTPProxy.Reveal())
	p.add("HttpsVerifyPeers", o.HTTPSVerifyPeers)
	p.add("HttpsCACertificates", o.HTTPSCACertificates)
	p.add("StorageDirectory", o.StorageDirectory)
}
