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

// scope is the kind of object in which a key stands.
type scope int

const (
	inSection scope = 1 << iota
	inServer
	inBoth = inSection | inServer
)

// oldKey is a key of the Python plugin, or of Orthanc's own, that the schema does not have.
// One of now, instead and why says what becomes of it; without any, a function reads it.
type oldKey struct {
	scope   scope
	key     string
	now     string // it is another spelling of this key
	instead string // it does nothing here
	why     string // it is refused if it asks for something, since ignoring it would be a surprise
}

const (
	noJWT    = "this plugin does not validate tokens, the archive does; remove the key"
	noDirect = "there is no direct mode: a refused token could not be replaced; use \"proxy\""
)

var oldKeys = []oldKey{
	{scope: inSection, key: "RedisUrl"},
	{scope: inServer, key: "UseManagedIdentity"},
	{scope: inBoth, key: "Enable", now: "Enabled"},
	{scope: inSection, key: "CacheType", now: "CacheBackend"},
	{scope: inServer, key: "RefreshBufferSeconds", now: "TokenRefreshBufferSeconds"},
	{scope: inServer, key: "Type", now: "ProviderType"},
	{scope: inServer, key: "DicomWebRoot", now: "Url"},
	{scope: inBoth, key: "LogFile", instead: "Orthanc's own log receives this plugin's lines (--logfile, --logdir); the sidecar writes to standard error"},
	{scope: inBoth, key: "AuditLogging", instead: "use SecurityLog"},
	{scope: inBoth, key: "TokenValidation", instead: "the DICOMweb server validates its tokens"},
	{scope: inBoth, key: "RateLimiting", instead: "use RateLimitRequests"},
	{scope: inBoth, key: "TokenLifetime", instead: "the provider's expires_in counts; AssumedLifetimeSeconds is used if it sends none"},
	{scope: inBoth, key: "RequireHTTPS", instead: "TokenEndpoint is always https, and a Url with http causes a warning"},
	{scope: inServer, key: "Pkcs11", why: "only Orthanc itself reads keys from smart cards; use CertificateFile and CertificateKeyFile"},
	{scope: inBoth, key: "JWTPublicKey", why: noJWT},
	{scope: inBoth, key: "JWTAudience", why: noJWT},
	{scope: inBoth, key: "JWTIssuer", why: noJWT},
	{scope: inBoth, key: "JWTAlgorithms", why: noJWT},
	{scope: inBoth, key: "JWTEnforce", why: noJWT},
	{scope: inBoth, key: "DisableJWTValidation", why: noJWT},
}

// oldKeysOf returns those that may stand in an object.
func oldKeysOf(p *property) []oldKey {
	in := map[*property]scope{sectionSchema: inSection, serverSchema: inServer}[p]
	return slices.DeleteFunc(slices.Clone(oldKeys), func(k oldKey) bool { return k.scope&in == 0 })
}

// rewrite turns the old keys of an object into today's.
func rewrite(c *checker, e element, p *property) {
	for _, k := range oldKeysOf(p) {
		switch at := e.at.at(k.key); {
		case !e.has(k.key):
		case k.key == "RedisUrl":
			splitRedisURL(c, e)
		case k.now != "":
			rename(c, e, k.key, k.now)
		case k.instead != "":
			e.drop(k.key)
			c.warn(at, "has no effect: %s", k.instead)
		case k.why == "": // UseManagedIdentity, which counts more than Type
		case k.asks(e.take(k.key)):
			c.refuse(at, InvalidValue, "%s", k.why)
		default:
			c.warn(at, "has no effect yet")
		}
	}
	if p == sectionSchema || p == serverSchema {
		useManagedIdentity(e)
	}
	if p == serverSchema {
		oldClouds(c, e)
	}
}

// asks is true of every value but those that mean "not used".
func (k oldKey) asks(value any) bool {
	value = asSwitch(value)
	if k.key == "DisableJWTValidation" {
		return value != true
	}
	return !slices.ContainsFunc([]any{nil, false, "", json.Number("0"), []any{}, map[string]any{}},
		func(unused any) bool { return reflect.DeepEqual(value, unused) })
}

// rename gives a key today's name.
func rename(c *checker, e element, old, now string) {
	equal := old == "Enable" // not older, only what Orthanc's own plugins call it
	switch value := e.take(old); {
	case e.has(now) && equal:
		c.refuse(e.at, InvalidValue, "found both %q and %q; keep one", now, old)
	case e.has(now):
		c.refuse(e.at, InvalidValue, "found both %q and its old spelling %q; keep the first", now, old)
	default:
		e.object[now] = value
		if !equal {
			c.warn(e.at.at(old), "is an old spelling; write %q", now)
		}
	}
}

// useManagedIdentity reads the Python plugin's word for a kind of provider.
func useManagedIdentity(e element) {
	if asked, found := asSwitch(e.object["UseManagedIdentity"]).(bool); found {
		delete(e.object, "UseManagedIdentity")
		if asked {
			e.object["ProviderType"] = ManagedIdentities
		}
	}
}

// splitRedisURL turns RedisUrl into the keys of Redis.
func splitRedisURL(c *checker, section element) {
	at := section.at.at("RedisUrl")
	switch redis, ok := parseRedisURL(valueOr(section.take("RedisUrl"), "")); {
	case section.has("Redis"):
		c.refuse(section.at, InvalidValue, "found both \"Redis\" and its old spelling \"RedisUrl\"; keep the first")
	case !ok: // the URL may hold a password
		c.invalid(at, "a value that is not shown", "redis://[user:password@]host[:port][/db], rediss://... or unix:///path[?db=0]")
	default:
		c.warn(at, "is an old spelling; write \"Redis\" with \"Host\", \"Port\", \"DB\", \"Password\", \"SSL\"")
		section.object["Redis"] = redis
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
	return redis, setNumber(redis, "Port", u.Port()) && setNumber(redis, "DB", db)
}

func setNumber(object map[string]any, key, text string) bool {
	if text == "" {
		return true
	}
	n, err := strconv.ParseUint(text, 10, 16)
	object[key] = json.Number(strconv.FormatUint(n, 10))
	return err == nil
}
