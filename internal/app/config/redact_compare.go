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

// recordEffective stores two copies of the section, for Fingerprint and for Redacted. The copy for
// Redacted also hides file names that may be pasted secrets. That depends on which files exist on
// this machine, so it must not affect the fingerprint. If the file is an orthanc.json, the copy for
// Redacted is nested under DicomWeb.OAuth.
func (c *Config) recordEffective(check *checker, doc *configDocument) {
	section := doc.redactSection()
	c.printable = copyTree(section, sectionSchema, redactKey, check.hidePastedSecret)
	if doc.root != nil {
		c.printable = map[string]any{"DicomWeb": map[string]any{"OAuth": c.printable}}
	}
	c.effective = section
}

// unknownProperty is the schema for values that schema.json does not describe. Such a value could
// be anything, so it is treated as a secret.
var unknownProperty = &schemaProperty{Secret: true}

// copyTree returns a copy of a JSON tree with schema p. Each key is replaced by the result of mapKey, and each value that
// is neither an object nor an array by that of mapValue.
func copyTree(value any, p *schemaProperty, mapKey func(string) string, mapValue func(any, *schemaProperty) any) any {
	p = cmp.Or(p, unknownProperty)
	switch v := value.(type) {
	case map[string]any:
		object := make(map[string]any, len(v))
		for key, child := range v {
			object[mapKey(key)] = copyTree(child, p.child(key), mapKey, mapValue)
		}
		return object
	case []any:
		array := make([]any, len(v))
		for i, child := range v {
			array[i] = copyTree(child, p.Items, mapKey, mapValue)
		}
		return array
	}
	return mapValue(value, p)
}

// redactSection returns a copy of the section in which the values that the schema marks as secret are
// redacted.
func (d *configDocument) redactSection() any {
	return copyTree(d.section.values, sectionSchema, func(key string) string { return key }, redactValue)
}

func redactValue(value any, p *schemaProperty) any {
	if p.Secret && value != "" {
		return secret.Redacted
	}
	if text, ok := value.(string); ok && p.URL {
		return HideQuery(text)
	}
	return value
}

// HideQuery returns a URL without its query, which may hold an API key.
func HideQuery(text string) string {
	before, query, found := strings.Cut(text, "?")
	switch {
	case !found:
		return text
	case strings.Contains(query, "@") && !isHTTPURL(text): // The question mark may be part of a password.
		return secret.Redacted
	}
	return before + "?..."
}

func isHTTPURL(text string) bool {
	_, isValid := parseHTTPURL(text)
	return isValid
}

// Fingerprint returns 8 hexadecimal digits that are equal on all instances with the same
// configuration. It leaves out per-instance settings, such as the gossip address. It also leaves
// out secrets, so it reveals nothing about them.
func (c *Config) Fingerprint() string {
	shared := maps.Clone(objectAt(c.effective))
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
		servers = slices.SortedFunc(slices.Values(servers), compareServerNames)
		for i, server := range servers {
			servers[i] = withoutSecretExpiry(objectAt(server))
		}
		shared["Servers"] = servers
	}
	text, _ := json.Marshal(shared) //nolint:errchkjson // the value was decoded from JSON; Marshal sorts the keys
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:4])
}

// Change describes the difference between two configurations. Servers are listed by name, and a
// disabled server counts as absent.
type Change struct {
	Added, Changed, Removed []string
	Restart                 []string // changed keys that take effect only after a restart, such as "Gossip.BindPort"
	// Settings lists the other changes that a reload applies. They leave every server and its token as it is.
	Settings []string
}

// Compare returns the changes from c to next. It compares the meaning of settings, so it ignores
// changes in spelling. It also ignores the contents of the files that settings name.
func (c *Config) Compare(next *Config) (d Change) {
	if next.IdleReason != c.IdleReason {
		d.Restart = []string{next.IdleReason}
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
	d.Settings = c.changedSettings(next)
	if identityServer := c.Redis.IdentityOf; slices.Contains(slices.Concat(d.Changed, d.Removed), identityServer) {
		d.Restart = append(d.Restart, serverSettingKey(identityServer)) // the Redis connection was opened with this server's identity
	}
	all := maps.Clone(next.settings)
	maps.Copy(all, c.settings)
	for _, part := range slices.Sorted(maps.Keys(all)) {
		switch section, _, _ := strings.Cut(part, "."); {
		case c.Backend != next.Backend && (section == "Redis" || section == "Gossip"): // implied by the change of CacheBackend, which is listed
		case slices.Contains(reloadableKeys, section), part == proxyTimeoutKey:
		case !c.settings.equalAt(next.settings, part):
			d.Restart = append(d.Restart, part)
		}
	}
	return d
}

// changedSettings returns the value of Change.Settings.
func (c *Config) changedSettings(next *Config) (settings []string) {
	for _, s := range next.Servers {
		if serverNamed(c.Servers, s.Name) != nil && !c.secretExpiries[s.Name].Equal(next.secretExpiries[s.Name]) {
			settings = append(settings, SecretExpiryKey+" of "+s.Name)
		}
	}
	if c.LogLevel != next.LogLevel {
		settings = append(settings, "LogLevel")
	}
	if c.Resend != next.Resend {
		settings = append(settings, "Resend")
	}
	return settings
}

// IsZero reports whether no server has changed and no restart is needed.
func (c Change) IsZero() bool {
	return len(c.Added)+len(c.Changed)+len(c.Removed)+len(c.Restart) == 0
}

// proxyTimeoutKey is a setting outside Servers that affects every server.
const proxyTimeoutKey = "Proxy.TimeoutSeconds"

// reloadableKeys are the keys of the section, apart from proxyTimeoutKey, that can change while an
// instance runs.
var reloadableKeys = append([]string{"Servers", "ConfigVersion", "LogLevel", "Resend"}, inheritedObjects...)

// serverSettingKey returns the key of a server in a settingsSnapshot.
func serverSettingKey(name string) string { return "Servers." + name }

// settingsSnapshot maps each setting to its value as JSON, for Compare. The values include
// unredacted secrets.
type settingsSnapshot map[string]secret.Text

func (s settingsSnapshot) equalAt(other settingsSnapshot, part string) bool {
	return s[part].Reveal() == other[part].Reveal()
}

func (s settingsSnapshot) add(part string, value any) {
	text, err := json.Marshal(value)
	var plain any // decoding and encoding again makes 1 and 1.0 equal
	if err == nil && json.Unmarshal(text, &plain) == nil {
		text, _ = json.Marshal(plain) //nolint:errchkjson // the value was decoded from JSON
	}
	s[part] = secret.New(string(text))
}

// snapshotSettings flattens the section into a settingsSnapshot. The section must be normalized and
// have its defaults filled in.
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
		p.add(serverSettingKey(s.path.server), withoutSecretExpiry(s.values))
	}
	return p
}

// addOrthanc adds the settings outside the section that this plugin depends on. Orthanc reads them
// only at startup.
func (s settingsSnapshot) addOrthanc(o Orthanc) {
	s.add("DicomWeb.Root", o.DicomWebRoot)
	s.add("HttpProxy", o.HTTPProxy.Reveal())
	s.add("HttpsVerifyPeers", o.HTTPSVerifyPeers)
	s.add("HttpsCACertificates", o.HTTPSCACertificates)
	s.add("StorageDirectory", o.StorageDirectory)
}
