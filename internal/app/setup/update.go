package setup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/config"
)

// PartialUpdate returns the method for an update that changes single settings. It has only questions
// whose answers cannot change where a secret or an image is sent.
func PartialUpdate() AuthMethod {
	return AuthMethod{Questions: questionList{expiryQuestion, peersQuestion}, Settings: settingsMap{config.SecretExpiryKey: "{" + expiryQuestion.Name + "}"}}
}

// ChangesServer reports whether the answers to PartialUpdate change a setting of a server.
func (a Answers) ChangesServer() bool { return len(PartialUpdate().serverSettings(a)) > 0 }

// WithPartialUpdate returns the file with the answers to PartialUpdate. It removes nothing. The file
// must have a section, and also the named server if the answers change it.
func (f ConfigFile) WithPartialUpdate(name string, a Answers) (ConfigFile, error) {
	if err := f.checkObjects(name); err != nil {
		return f, err
	}
	f.setMembers(func(f ConfigFile) *jsonValue { return f.server(name) }, PartialUpdate().serverSettings(a))
	f.setMembers(ConfigFile.section, a.switchSetting(ResendFlag, resendKey))
	err := f.setPeers(a, true)
	return f, err
}

// ServerNames returns the names of the file's servers.
func (f ConfigFile) ServerNames() (names []string) {
	for _, entry := range f.servers() {
		names = append(names, cmp.Or(entry.key, stringAt(f.text, entry.member("Name"))))
	}
	return names
}

// Forwards reports whether the file turns on Forward for the named server.
func (f ConfigFile) Forwards(name string) bool { return f.isTrue(f.server(name).member(forwardKey)) }

// Resends reports whether the file turns on Resend.
func (f ConfigFile) Resends() bool { return f.isTrue(f.section().member(resendKey)) }

func (f ConfigFile) isTrue(v *jsonValue) bool {
	return v != nil && strings.EqualFold(strings.Trim(f.text[v.start:v.end], `"`), "true")
}

// printableKeys are the settings whose old value a message may show. Others could hold a secret
// that was pasted by mistake.
var printableKeys = []string{"Scope", "Audience", "Resource", "VerifySSL", "KeyId", "Algorithm", config.SecretExpiryKey}

// DescribeLostSettings returns a message for each setting of the named server that an update with
// these answers removes, or resets to a default without having asked for it.
func (f ConfigFile) DescribeLostSettings(name string, m AuthMethod, a Answers) (messages []string) {
	settings := m.serverSettings(a)
	for _, key := range slices.Sorted(maps.Keys(m.Settings)) {
		old := f.server(name).member(key)
		if old == nil || slices.Contains(m.keptKeys, key) {
			continue
		}
		oldText := stringAt(f.text, old)
		setting := f.describeSetting(key, "was", old)
		isPrintable := slices.Contains(printableKeys, key)
		q, hasFlag := m.questionFor(key)
		restore := "add it to the file again"
		if hasFlag && oldText != "" { // No flag writes a value such as false.
			restore = "run init again and add --" + q.Name
		}
		value, isKept := settings[key]
		isUnaskedDefault := q.FlagOnly && value == a.Expand(q.Default)
		switch {
		case !isKept:
			messages = append(messages, fmt.Sprintf("--update removes the setting %s; if you still need it, %s", setting, restore))
		case isPrintable && isUnaskedDefault && value != oldText:
			messages = append(messages, fmt.Sprintf("--update resets the setting %s to its default; if you still need the old value, %s", setting, restore))
		}
	}
	return messages
}

// describeSetting names a setting, with its value if a message may show that. The verb is "is" or "was".
func (f ConfigFile) describeSetting(key, verb string, value *jsonValue) string {
	if !slices.Contains(printableKeys, key) {
		return key
	}
	return key + " (it " + verb + " " + f.text[value.start:value.end] + ")"
}

// questionFor returns the question whose answer is the value of a setting.
func (m AuthMethod) questionFor(key string) (Question, bool) {
	for _, q := range m.Questions {
		if m.Settings[key] == "{"+q.Name+"}" {
			return q, true
		}
	}
	return Question{}, false
}
