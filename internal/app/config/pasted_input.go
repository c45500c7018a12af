package config

import (
	"fmt"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// PasteWarnings returns a message for each common copy-and-paste mistake in the value of a setting.
// key is the name of the setting, such as "ClientId" or "Url", or "Peers" for a single peer. The
// messages do not name the key and never quote the value, so the value may be a secret.
//
// These mistakes are not errors, because such a value can be correct in rare cases.
func PasteWarnings(key, value string) (warnings []string) {
	if found := describeHiddenCharacter(value); found != "" {
		warnings = append(warnings, "the value "+found+", probably from copy and paste; remove it unless it is intended")
	}
	var warning string
	switch value = strings.TrimSpace(value); key {
	case "Url":
		warning = archiveURLWarning(normalizedURLPath(value))
	case "TokenEndpoint":
		warning = tokenEndpointWarning(normalizedURLPath(value))
	case "Issuer":
		warning = issuerWarning(normalizedURLPath(value))
	case "Peers":
		warning = peerPortWarning(value, wellKnownPorts)
	}
	if warning != "" {
		warnings = append(warnings, warning)
	}
	return warnings
}

// describeHiddenCharacter describes a character of text that is hard to see in an editor, in a
// phrase such as "ends with a space". It returns "" if there is no such character.
func describeHiddenCharacter(text string) string {
	for _, r := range text {
		switch {
		case r == '\u00a0', r == '\u202f', r == '\u2007':
			return fmt.Sprintf("contains a no-break space (%U)", r)
		case r == '\u200b', r == '\u2060', r == '\ufeff':
			return fmt.Sprintf("contains a zero-width space (%U)", r)
		case unicode.Is(unicode.Cf, r), r > unicode.MaxASCII && unicode.IsSpace(r):
			return fmt.Sprintf("contains an invisible character (%U)", r)
		}
	}
	names := map[byte]string{' ': "a space", '\t': "a tab", '\r': "a line break", '\n': "a line break"}
	switch {
	case text == "":
	case names[text[len(text)-1]] != "":
		return "ends with " + names[text[len(text)-1]]
	case names[text[0]] != "":
		return "starts with " + names[text[0]]
	}
	return ""
}

// normalizedURLPath returns the path of a URL in lower case and without a final slash, or "" if the URL is
// invalid.
func normalizedURLPath(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return ""
	}
	return strings.ToLower(strings.TrimRight(u.Path, "/"))
}

var (
	// resourcePath matches the end of the URL of a DICOMweb resource. It requires a UID to have at
	// least two dots, so that a base URL that ends in /instances/1 does not match.
	resourcePath = regexp.MustCompile(`/(studies|series|instances)(?:/\d+\.\d+\.[\d.]+(?:/.*)?)?$`)

	// These patterns match the URLs that providers list next to their token endpoint.
	loginPath     = regexp.MustCompile(`/(auth|authorize|authorization)$`)
	discoveryPath = regexp.MustCompile(`/(openid-configuration|oauth-authorization-server|smart-configuration)$`)
	issuerPath    = regexp.MustCompile(`/realms/[^/]+$|^/[0-9a-f-]{36}/v2\.0$`)
	otherPath     = regexp.MustCompile(`/(userinfo|certs|keys|jwks|jwks\.json|introspect|revoke|logout|devicecode)$`)
)

func archiveURLWarning(path string) string {
	if found := resourcePath.FindStringSubmatch(path); found != nil {
		return fmt.Sprintf("this must be the archive's base URL, to which Orthanc appends /studies itself; remove /%s and anything after it", found[1])
	}
	return ""
}

func tokenEndpointWarning(path string) string {
	const useTokenEndpoint = "use the token endpoint, which usually ends in /token"
	switch last := path[max(0, strings.LastIndexByte(path, '/')):]; {
	case loginPath.MatchString(path):
		return "the URL ends in " + last + ", so it is probably the login page for browsers; " + useTokenEndpoint
	case discoveryPath.MatchString(path):
		return "the URL ends in " + last + ", so it is the provider's discovery document; open it and use its \"token_endpoint\""
	case issuerPath.MatchString(path):
		return "the URL looks like the provider's issuer URL; set it as Issuer instead, or " + useTokenEndpoint
	case otherPath.MatchString(path):
		return "the URL ends in " + last + ", so it is probably a different endpoint of the provider; " + useTokenEndpoint
	}
	return ""
}

func issuerWarning(path string) string {
	if strings.HasSuffix(path, "/token") {
		return "the URL ends in /token, so it is probably the token endpoint; set it as TokenEndpoint instead"
	}
	return ""
}

// wellKnownPorts are the default ports that an operator may mistake for the gossip port.
var wellKnownPorts = map[string]string{
	"8042": "Orthanc's HTTP port", "4242": "Orthanc's DICOM port",
	"8043": "the sidecar's DICOMweb port", "8044": "the sidecar's admin port",
}

// peerPortWarning returns a message if a peer's port is one of wrongPorts, and "" otherwise.
func peerPortWarning(peer string, wrongPorts map[string]string) string {
	if _, port, _ := net.SplitHostPort(peer); wrongPorts[port] != "" {
		return fmt.Sprintf("%s is %s, but peers connect to the gossip port; use the peer's Gossip.BindPort (7946 by default)", port, wrongPorts[port])
	}
	return ""
}

// warnPeerPorts warns about peers whose port probably belongs to another service. It assumes that
// the peers use the same ports as this instance. root is the rest of orthanc.json, or nil.
func warnPeerPorts(c *checker, at keyPath, g Gossip, root map[string]any) {
	wrongPorts := maps.Clone(wellKnownPorts)
	for key, name := range map[string]string{"HttpPort": wellKnownPorts["8042"], "DicomPort": wellKnownPorts["4242"]} {
		if port := root[key]; port != nil {
			wrongPorts[fmt.Sprint(port)] = name
		}
	}
	delete(wrongPorts, strconv.Itoa(g.BindPort))
	delete(wrongPorts, strconv.Itoa(g.AdvertisePort))
	for i, peer := range g.Peers {
		if warning := peerPortWarning(peer, wrongPorts); warning != "" {
			c.warn(at.item(i), "%s", warning)
		}
	}
}

// trimmedKeys are the settings whose readers ignore surrounding whitespace.
var trimmedKeys = []string{"EncryptionKey", "SecretKey", "SecretKeys", SecretExpiryKey}

// warnPastedValues applies PasteWarnings to every string in a part of the section, except in
// disabled servers. key is the setting that holds the value.
func warnPastedValues(c *checker, doc *configDocument, at keyPath, key string, value any) {
	switch v := value.(type) {
	case string:
		if key == "Peers" || slices.Contains(trimmedKeys, key) { // warnPeerPorts checks the peers
			return
		}
		for _, warning := range PasteWarnings(key, v) {
			c.warn(at, "%s", warning)
		}
	case []any:
		for i, item := range v {
			warnPastedValues(c, doc, doc.itemPath(at, i, item), key, item)
		}
	case map[string]any:
		if v["Enabled"] == false {
			return
		}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			warnPastedValues(c, doc, at.child(key), key, v[key])
		}
	}
}
