package setup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/internal/util/orthancjson"
)

// ConfigFile is the text of an existing configuration file, to which a server can be added. Edits
// keep all comments, the order of the keys, and every setting that init does not write.
type ConfigFile struct {
	text string
	root *jsonValue
}

// ParseConfigFile parses an Orthanc configuration file, or a file that holds only this product's
// section.
func ParseConfigFile(text string) (ConfigFile, error) {
	if err := orthancjson.CheckSize(len(text)); err != nil {
		return ConfigFile{}, err
	}
	root, err := parseJSONObject(text)
	return ConfigFile{text, root}, err
}

// Text returns the content of the file.
func (f ConfigFile) Text() string { return f.text }

// HasOrthancSection reports whether the file has this product's section at one of the two paths
// where Orthanc's plugin looks for it.
func (f ConfigFile) HasOrthancSection() bool {
	section := f.section()
	return section != nil && section != f.root
}

// section returns this product's section, or nil.
func (f ConfigFile) section() *jsonValue {
	if section := f.root.member("DicomWebOAuth"); section != nil {
		return section
	}
	if section := f.root.member("DicomWeb").member("OAuth"); section != nil {
		return section
	}
	isSectionKey := func(key string) bool { return f.root.member(key) != nil }
	if f.root.member("Plugins") == nil && slices.ContainsFunc([]string{"Servers", "CacheBackend", "UsersFile"}, isSectionKey) {
		return f.root
	}
	return nil
}

// servers returns the entries of Servers, which may be an object or an array.
func (f ConfigFile) servers() []*jsonValue {
	if servers := f.section().member("Servers"); servers != nil {
		return servers.children
	}
	return nil
}

// server returns the entry of the server with the given name, or nil.
func (f ConfigFile) server(name string) *jsonValue {
	for _, entry := range slices.Backward(f.servers()) {
		if entry.key == name || entry.key == "" && stringAt(f.text, entry.member("Name")) == name {
			return entry
		}
	}
	return nil
}

// HasServer reports whether the file configures a server with the given name.
func (f ConfigFile) HasServer(name string) bool { return f.server(name) != nil }

// ServerCount returns how many servers the file configures.
func (f ConfigFile) ServerCount() int { return len(f.servers()) }

// HasGossipSecret reports whether the file sets the gossip secret in any way.
func (f ConfigFile) HasGossipSecret() bool {
	gossip := f.section().member("Gossip")
	return gossip.member("SecretKey") != nil || gossip.member("SecretKeyFile") != nil || gossip.member("SecretKeys") != nil
}

// AllowsInsecure reports whether the file sets AllowInsecure.
func (f ConfigFile) AllowsInsecure() bool {
	v := f.section().member("AllowInsecure")
	return v != nil && f.text[v.start:v.end] == "true"
}

// SharedFiles returns the files that every instance of a fleet needs: those of the servers and of
// Redis, the encryption key, the gossip secret and the gossip CA. An instance's own gossip
// certificate is not among them. The names are as written in the file.
func (f ConfigFile) SharedFiles() (names []string) {
	section := f.section()
	gossip, redis := section.member("Gossip"), section.member("Redis")
	for _, object := range slices.Concat(f.servers(), []*jsonValue{redis, redis.member("TLS")}) {
		names = append(names, f.filesIn(object)...)
	}
	for _, setting := range []*jsonValue{gossip.member("SecretKeyFile"), gossip.member("TLS").member("CAFile"), section.member("EncryptionKeyFile")} {
		names = append(names, stringAt(f.text, setting))
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// CheckMethodChange returns an error if the named server has a setting that only other methods of
// the provider write. An update with method m would keep that setting, so the server could go on
// using its old identity. The setting is not deleted, because the operator may have added it on
// purpose.
func (f ConfigFile) CheckMethodChange(name string, p Provider, m AuthMethod) error {
	for _, other := range p.Methods {
		for _, key := range slices.Sorted(maps.Keys(other.Settings)) {
			if _, written := m.Settings[key]; !written && f.server(name).member(key) != nil {
				return fmt.Errorf("server %q has the setting %s, which the method %q does not use; remove that setting from the file first, and run init again before you reload or restart", name, key, m.Name)
			}
		}
	}
	return nil
}

// alternativeKeys maps a setting that init writes to the settings that cannot be combined with it.
var alternativeKeys = map[string][]string{
	"ClientSecretFile": {"ClientSecret"},
	"ClientSecretEnv":  {"ClientSecret"},
	"TokenEndpoint":    {"Issuer", "FhirBase", "SmartConfiguration"},
}

// CheckAlternatives returns an error if the named server has a setting that an update would keep,
// although it writes an alternative to that setting.
func (f ConfigFile) CheckAlternatives(name string, m AuthMethod, a Answers) error {
	for _, written := range slices.Sorted(maps.Keys(m.serverSettings(a))) {
		for _, key := range alternativeKeys[written] {
			if _, isReplaced := m.Settings[key]; !isReplaced && f.server(name).member(key) != nil {
				return fmt.Errorf("server %q has the setting %s, but init writes %s instead; edit the server in the file yourself, or remove %s and run init again", name, key, written, key)
			}
		}
	}
	return nil
}

// WithServer returns the file with the server that the answers describe. If the server exists, the
// method's settings are replaced and its other settings stay. Existing peers are replaced only if
// replacePeers is true.
func (f ConfigFile) WithServer(name string, m AuthMethod, a Answers, replacePeers bool) (ConfigFile, error) {
	if f.section() == nil {
		return ParseConfigFile(appendChild(f.text, f.root, "DicomWebOAuth", m.Section(name, a)["DicomWebOAuth"]))
	}
	if err := f.checkObjects(name); err != nil {
		return f, err
	}
	settings := m.serverSettings(a)
	switch servers := f.section().member("Servers"); {
	case f.HasServer(name):
		f.updateServer(name, m, settings)
	case servers != nil && servers.isArray:
		f.replaceText(appendChild(f.text, servers, "", mergeSettings(settings, settingsMap{"Name": name})))
	case servers != nil && servers.isObject:
		f.replaceText(appendChild(f.text, servers, name, settings))
	case servers == nil:
		f.replaceText(appendChild(f.text, f.section(), "Servers", settingsMap{name: settings}))
	default:
		return f, errors.New("the value of " + servers.key + " must be a JSON object, in { and }; correct it in the file, then run init again")
	}
	f.setMembers(ConfigFile.section, a.switchSetting(ResendFlag, resendKey))
	err := f.setPeers(a, replacePeers)
	return f, err
}

// setMembers sets settings in the object that find returns. Each edit moves the objects of the file.
func (f *ConfigFile) setMembers(find func(ConfigFile) *jsonValue, settings settingsMap) {
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		f.replaceText(setMember(f.text, find(*f), key, settings[key]))
	}
}

// checkObjects fails if a value that init may have to edit for the named server is not an object.
func (f ConfigFile) checkObjects(name string) error {
	for _, object := range []*jsonValue{f.section(), f.server(name), f.section().member("Gossip")} {
		if object != nil && !object.isObject {
			return errors.New("the value of " + object.key + " must be a JSON object, in { and }; correct it in the file, then run init again")
		}
	}
	return nil
}

// replaceText makes the result of an edit the file's text, and parses it again. Parsing cannot
// fail, because every edit keeps the text well-formed.
func (f *ConfigFile) replaceText(text string) {
	f.text = text
	f.root, _ = parseJSONObject(text)
}

func (f *ConfigFile) updateServer(name string, m AuthMethod, settings settingsMap) {
	for _, key := range slices.Sorted(maps.Keys(mergeSettings(m.Settings, settings))) {
		switch value, isSet := settings[key]; {
		case slices.Contains(m.keptKeys, key):
		case isSet:
			f.replaceText(setMember(f.text, f.server(name), key, value))
		default:
			f.replaceText(deleteMember(f.text, f.server(name), key))
		}
	}
}

// setPeers turns on gossip with the peers in the answers, if there are any.
func (f *ConfigFile) setPeers(a Answers, replace bool) error {
	peers := a.peers()
	if len(peers) == 0 {
		return nil
	}
	if backend := f.section().member("CacheBackend"); backend != nil {
		if name := strings.ToLower(stringAt(f.text, backend)); name != "gossip" && name != "memory" {
			return errors.New("the file already sets CacheBackend to " + f.text[backend.start:backend.end] +
				"; leave out --peers to keep it. To switch to gossip, remove CacheBackend and the Redis settings from the file, and run this command again")
		}
	}
	f.replaceText(setMember(f.text, f.section(), "CacheBackend", "gossip"))
	if f.section().member("Gossip") == nil {
		f.replaceText(appendChild(f.text, f.section(), "Gossip", settingsMap{}))
	}
	var oldPeers []string
	old := f.section().member("Gossip").member("Peers")
	if old != nil {
		for _, peer := range old.children {
			oldPeers = append(oldPeers, stringAt(f.text, peer))
		}
	}
	if !slices.Equal(slices.Sorted(slices.Values(oldPeers)), slices.Sorted(slices.Values(peers))) {
		if old != nil && !replace {
			return errors.New("the file already lists other peers; leave out --peers to keep them, or add --update to replace them")
		}
		f.replaceText(setMember(f.text, f.section().member("Gossip"), "Peers", peers))
	}
	for key, value := range a.expandObject(gossipSettings) {
		f.replaceText(setMember(f.text, f.section().member("Gossip"), key, value))
	}
	return nil
}
