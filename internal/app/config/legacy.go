package config

import (
	"cmp"
	"encoding/json"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// keyScope is a bit set of the kinds of object in which a key may appear.
type keyScope int

const (
	inSection keyScope = 1 << iota
	inServer
	inBoth = inSection | inServer
)

// legacyKey is a key of the Python plugin or of Orthanc that is not in the schema. At most one of
// renamedTo, noEffectHint and refuseReason is set, and determines how the key is handled. If none
// is set, a dedicated function migrates the key.
type legacyKey struct {
	scope        keyScope
	key          string
	renamedTo    string // the current name of the key
	noEffectHint string // the advice to give for a key that has no effect
	refuseReason string // the error if the key enables an unsupported feature, which must not be silently ignored
}

const (
	noJWTReason        = "this plugin does not validate tokens, because the archive does that; remove the setting"
	noDirectModeReason = "direct mode is not supported, because it cannot replace a token that the archive rejects; use \"proxy\""
)

var legacyKeys = []legacyKey{
	{scope: inSection, key: "RedisUrl"},
	{scope: inServer, key: "UseManagedIdentity"},
	{scope: inBoth, key: "Enable", renamedTo: "Enabled"},
	{scope: inSection, key: "CacheType", renamedTo: "CacheBackend"},
	{scope: inServer, key: "RefreshBufferSeconds", renamedTo: "TokenRefreshBufferSeconds"},
	{scope: inServer, key: "Type", renamedTo: "ProviderType"},
	{scope: inServer, key: "DicomWebRoot", renamedTo: "Url"},
	{scope: inBoth, key: "LogFile", noEffectHint: "the plugin writes to Orthanc's log (--logfile, --logdir), and the sidecar writes to standard error"},
	{scope: inBoth, key: "AuditLogging", noEffectHint: "use SecurityLog"},
	{scope: inBoth, key: "TokenValidation", noEffectHint: "the archive validates the tokens"},
	{scope: inBoth, key: "RateLimiting", noEffectHint: "use RateLimitRequests"},
	{scope: inBoth, key: "TokenLifetime", noEffectHint: "the identity provider sets the lifetime (expires_in); AssumedLifetimeSeconds applies if it does not"},
	{scope: inBoth, key: "RequireHTTPS", noEffectHint: "TokenEndpoint must use https except on loopback or with AllowInsecure, and a Url with http causes a warning"},
	{scope: inServer, key: "Pkcs11", refuseReason: "this plugin cannot read keys from smart cards; use CertificateFile and CertificateKeyFile"},
	{scope: inBoth, key: "JWTPublicKey", refuseReason: noJWTReason},
	{scope: inBoth, key: "JWTAudience", refuseReason: noJWTReason},
	{scope: inBoth, key: "JWTIssuer", refuseReason: noJWTReason},
	{scope: inBoth, key: "JWTAlgorithms", refuseReason: noJWTReason},
	{scope: inBoth, key: "JWTEnforce", refuseReason: noJWTReason},
	{scope: inBoth, key: "DisableJWTValidation", refuseReason: noJWTReason},
}

// legacyKeysOf returns the legacy keys that may appear in an object with schema p.
func legacyKeysOf(p *schemaProperty) []legacyKey {
	in := map[*schemaProperty]keyScope{sectionSchema: inSection, serverSchema: inServer}[p]
	return slices.DeleteFunc(slices.Clone(legacyKeys), func(k legacyKey) bool { return k.scope&in == 0 })
}

// migrateLegacyKeys replaces the legacy keys of an object by their current equivalents.
func migrateLegacyKeys(c *checker, e jsonObject, p *schemaProperty) {
	for _, k := range legacyKeysOf(p) {
		switch at := e.path.child(k.key); {
		case !e.has(k.key):
		case k.key == "RedisUrl":
			splitRedisURL(c, e)
		case k.renamedTo != "":
			renameLegacyKey(c, e, k.key, k.renamedTo)
		case k.noEffectHint != "":
			e.deleteKeys(k.key)
			c.warn(at, "has no effect and can be removed: %s", k.noEffectHint)
		case k.refuseReason == "": // the key is UseManagedIdentity, which is migrated after the loop so that it overrides Type
		case k.enablesFeature(e.take(k.key)):
			c.addError(at, InvalidValue, "%s", k.refuseReason)
		default:
			c.warn(at, "has no effect; remove it")
		}
	}
	if p == sectionSchema || p == serverSchema {
		migrateUseManagedIdentity(e)
	}
	if p == serverSchema {
		migrateLegacyCloudServer(c, e)
	}
}

// enablesFeature reports whether value turns the key's feature on. That is true of every value
// except those that mean "not used".
func (k legacyKey) enablesFeature(value any) bool {
	value = coerceBool(value)
	if k.key == "DisableJWTValidation" {
		return value != true
	}
	return !slices.ContainsFunc([]any{nil, false, "", json.Number("0"), []any{}, map[string]any{}},
		func(unused any) bool { return reflect.DeepEqual(value, unused) })
}

// renameLegacyKey moves a value from a legacy key to its current key.
func renameLegacyKey(c *checker, e jsonObject, oldName, newKey string) {
	isSynonym := oldName == "Enable" // Enable is not deprecated; it is the spelling of Orthanc's own plugins
	switch value := e.take(oldName); {
	case e.has(newKey) && isSynonym:
		c.addError(e.path, InvalidValue, "found both %q and %q; keep one", newKey, oldName)
	case e.has(newKey):
		c.addError(e.path, InvalidValue, "found both %q and its old name %q; remove the old one", newKey, oldName)
	default:
		e.values[newKey] = value
		if !isSynonym {
			c.warn(e.path.child(oldName), "is an old name; rename it to %q", newKey)
		}
	}
}

// migrateUseManagedIdentity converts the Python plugin's UseManagedIdentity into a ProviderType.
func migrateUseManagedIdentity(e jsonObject) {
	if enabled, found := coerceBool(e.values["UseManagedIdentity"]).(bool); found {
		delete(e.values, "UseManagedIdentity")
		if enabled {
			e.values["ProviderType"] = ProviderManagedIdentity
		}
	}
}

// splitRedisURL converts RedisUrl into a Redis object.
func splitRedisURL(c *checker, section jsonObject) {
	at := section.path.child("RedisUrl")
	switch redis, ok := parseRedisURL(valueOr(section.take("RedisUrl"), "")); {
	case section.has("Redis"):
		c.addError(section.path, InvalidValue, "found both \"Redis\" and its old name \"RedisUrl\"; remove the old one")
	case !ok: // the URL may hold a password
		c.addInvalidValue(at, "a value that is not shown", "redis://[user:password@]host[:port][/db], rediss://... or unix:///path[?db=0]")
	default:
		c.warn(at, "is an old setting; replace it with a \"Redis\" object that has \"Host\", \"Port\", \"DB\", \"Password\", \"SSL\"")
		section.values["Redis"] = redis
	}
}

func parseRedisURL(text string) (map[string]any, bool) {
	u, err := url.Parse(text)
	if err != nil || u.Opaque != "" || u.Fragment != "" {
		return nil, false
	}
	redis := map[string]any{}
	db := u.Query().Get("db")
	switch {
	case u.Scheme == "unix" && u.Path != "":
		redis["Host"] = u.Path
	case (u.Scheme == "redis" || u.Scheme == "rediss") && u.Hostname() != "":
		redis["Host"] = u.Hostname()
		redis["SSL"] = u.Scheme == "rediss"
		db = cmp.Or(strings.Trim(u.Path, "/"), db)
	default:
		return nil, false
	}
	if name := u.User.Username(); name != "" {
		redis["Username"] = name
	}
	redis["Password"], _ = u.User.Password()
	return redis, setNumberIfGiven(redis, "Port", u.Port()) && setNumberIfGiven(redis, "DB", db)
}

func setNumberIfGiven(object map[string]any, key, text string) bool {
	if text == "" {
		return true
	}
	n, err := strconv.ParseUint(text, 10, 16)
	object[key] = json.Number(strconv.FormatUint(n, 10))
	return err == nil
}
