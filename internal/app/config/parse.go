package config

import (
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
)

// Parse reads a whole orthanc.json, with the section at DicomWeb.OAuth or
// DicomWebOAuth, or a file that holds only the section. Its error is Errors and
// holds everything that is wrong; the Config that comes with it then has only
// Warnings. Secrets in files are loaded once to see that they can be, and not
// kept. A file of Orthanc's without a section, or with one that is off, is no
// error unless a sidecar is to run from it: Config.Idle says which it is.
func Parse(orthancJSON []byte, opts Options) (*Config, error) {
	return ParseFiles([]File{{Text: orthancJSON}}, opts)
}

// ParseFiles is Parse for what Read returns.
func ParseFiles(files []File, opts Options) (*Config, error) {
	c := newChecker(opts)
	doc, err := c.readFiles(files)
	if errors.Is(err, errNoSection) && !opts.Sidecar {
		return &Config{Idle: err.Error(), Warnings: c.warnings, effective: map[string]any{}}, nil
	}
	if err != nil {
		return &Config{}, Errors{{InvalidValue, keyPath{}.newWarning("%v", err)}}
	}
	cfg := readDocument(c, doc)
	if len(c.errs) > 0 {
		slices.SortStableFunc(c.errs, func(a, b *Error) int { return strings.Compare(a.Server, b.Server) })
		return &Config{Warnings: c.warnings}, c.errs
	}
	return cfg, nil
}

// readFiles returns the files as one document, whose section is canonical.
func (c *checker) readFiles(files []File) (*configDocument, error) {
	read, err := mergeFiles(files, c.opts)
	if err != nil {
		return nil, err
	}
	if !c.opts.Sidecar {
		read.tolerated = append(read.tolerated, read.rejectedByNewer...)
	}
	for _, note := range read.tolerated {
		c.warnOrFailSidecar(keyPath{}, InvalidValue, note)
	}
	root := objectAt(read.tree)
	if root == nil {
		return nil, errors.New("the file does not hold a JSON object")
	}
	doc, err := findSection(root)
	if err == nil {
		normalizer{c, doc}.normalizeSection()
	}
	return doc, err
}

// readDocument makes the Config of a canonical section. Of one that is off, no
// secret is read.
func readDocument(c *checker, doc *configDocument) *Config {
	cfg := &Config{}
	if doc.section.values["Enabled"] == false {
		cfg.Idle, cfg.effective = handleDisabledSection(c, doc.section.path.child("Enabled")), doc.redactedSection()
	} else {
		readSection(c, cfg, doc)
	}
	if len(c.errs) == 0 && doc.root != nil {
		cfg.Orthanc = readOrthanc(c, doc.root)
		if cfg.Idle == "" {
			cfg.Orthanc.TakenOver = findPythonPluginServers(cfg.Orthanc, cfg.Servers)
			cfg.settings.addOrthanc(cfg.Orthanc)
			warnOrthanc(c, cfg, doc.root)
		}
	}
	if len(c.errs) == 0 {
		warnProxyVariables(c, cfg)
	}
	c.warnFilePermissions()
	cfg.Warnings, cfg.Degraded, cfg.Obeyed, cfg.Files = c.warnings, c.degraded, c.trustedFiles, c.opts.Files
	return cfg
}

// handleDisabledSection returns why there is nothing to run. What is wrong in a section that is
// off stops no start, unless it is a sidecar's, which has nothing to serve.
func handleDisabledSection(c *checker, at keyPath) string {
	for _, e := range c.errs {
		e.Message += " (Enabled is false, so this is only a warning)"
		c.warnings = append(c.warnings, e.Warning)
	}
	c.errs = nil
	if c.opts.Sidecar {
		c.addError(at, InvalidValue, "is false, so there is nothing to serve")
	}
	return at.path + " is false"
}

// readSection reads a section that is on.
func readSection(c *checker, cfg *Config, doc *configDocument) {
	section := doc.section
	// What the operator has written can be told from the defaults only now.
	newerRedis := newerRedisKey(objectAt(section.values, "Redis"))
	_, cfg.Proxy.TimeoutIsSet = objectAt(section.values, "Proxy")["TimeoutSeconds"]
	fillDefaults(doc, c.opts.Sidecar)
	cfg.effective, cfg.settings = doc.redactedSection(), doc.snapshotSettings() // now, since reading takes the section apart
	cfg.LogLevel = parseLogLevel(valueOr(section.take("LogLevel"), ""))
	section.decode(cfg)
	section.decode(&cfg.RateLimit)
	c.allowInsecure, cfg.RateLimit.PerAddress = cfg.AllowInsecure, c.opts.Sidecar
	if cfg.EncryptionKey = c.readSecretRef(section, "EncryptionKey"); cfg.EncryptionKey.IsSet() {
		c.reportLoadError(cfg.EncryptionKey.LoadKey())
	}
	c.requireNonEmpty(section.path.child("SecurityLog"), cfg.SecurityLog)
	readProxy(c, section.takeObject("Proxy"), &cfg.Proxy)
	readBackend(c, cfg, section, newerRedis)
	readServers(c, cfg, section.path.child("Servers"), doc.serverObjects())
	cfg.Redis.checkIdentity(c, section.path.child("Redis"), cfg.Servers)
	if c.opts.Sidecar {
		cfg.Sidecar = readSidecar(c, section)
	}
}

func readBackend(c *checker, cfg *Config, section jsonObject, newerRedis string) {
	switch cfg.Backend {
	case BackendRedis:
		cfg.Redis = readRedis(c, section.takeObject("Redis"), newerRedis)
	case BackendGossip:
		cfg.Gossip = readGossip(c, section.takeObject("Gossip"))
	}
	for _, key := range []string{"Redis", "Gossip"} {
		if section.has(key) {
			c.warn(section.path.child(key), "is not used: CacheBackend is %q", cfg.Backend)
		}
	}
}

// inheritedObjects are objects of the section that hold in each server, key by key.
var inheritedObjects = []string{"ResilienceConfig", "TokenBudget"}

// fillDefaults writes the schema's defaults into the section, of the chosen
// backend only, and what holds in every server into each.
func fillDefaults(doc *configDocument, sidecar bool) {
	section := doc.section.values
	for _, key := range []string{"Proxy", "Redis", "Gossip"} {
		if section[key] == nil && (key == "Proxy" || strings.ToLower(key) == section["CacheBackend"]) {
			section[key] = map[string]any{}
		}
	}
	for _, server := range doc.serverObjects() {
		if server.values["TokenRefreshBufferSeconds"] == json.Number("0") {
			delete(server.values, "TokenRefreshBufferSeconds") // which means the default, as in the Go API
		}
		for _, key := range inheritedObjects {
			merged := map[string]any{}
			maps.Copy(merged, objectAt(section, key))
			maps.Copy(merged, objectAt(server.values, key))
			server.values[key] = merged
		}
		fillObjectDefaults(server.values, serverSchema, sidecar)
	}
	fillObjectDefaults(section, sectionSchema, sidecar)
	if gossip := objectAt(section, "Gossip"); gossip != nil && gossip["Name"] == nil {
		gossip["Name"], _ = os.Hostname() // an unnamed instance works
	}
}

func fillObjectDefaults(object map[string]any, p *schemaProperty, sidecar bool) {
	for key, child := range p.Properties {
		value, found := object[key]
		nested, isObject := value.(map[string]any)
		switch {
		case isObject && child.Properties != nil:
			fillObjectDefaults(nested, child, sidecar)
		case !found && child.Default != nil && (sidecar || !child.Sidecar):
			object[key] = child.Default
		}
	}
}

// parseLogLevel returns the level of a name; of "info" and "default" that is slog's zero.
func parseLogLevel(name string) slog.Level {
	return map[string]slog.Level{
		"debug": slog.LevelDebug, "warn": slog.LevelWarn, "warning": slog.LevelWarn, "error": slog.LevelError, "critical": slog.LevelError,
	}[name]
}
