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
		return &Config{}, Errors{{InvalidValue, place{}.say("%v", err)}}
	}
	cfg := readDocument(c, doc)
	if len(c.errs) > 0 {
		slices.SortStableFunc(c.errs, func(a, b *Error) int { return strings.Compare(a.Server, b.Server) })
		return &Config{Warnings: c.warnings}, c.errs
	}
	return cfg, nil
}

// readFiles returns the files as one document, whose section is canonical.
func (c *checker) readFiles(files []File) (*document, error) {
	read, err := merge(files, c.opts)
	if err != nil {
		return nil, err
	}
	if !c.opts.Sidecar {
		read.notes = append(read.notes, read.newer...)
	}
	for _, note := range read.notes {
		c.passOver(place{}, InvalidValue, note)
	}
	root := objectAt(read.tree)
	if root == nil {
		return nil, errors.New("the file does not hold a JSON object")
	}
	doc, err := locate(root)
	if err == nil {
		walker{c, doc}.canonical()
	}
	return doc, err
}

// readDocument makes the Config of a canonical section. Of one that is off, no
// secret is read.
func readDocument(c *checker, doc *document) *Config {
	cfg := &Config{}
	if doc.section.object["Enabled"] == false {
		cfg.Idle, cfg.effective = stayIdle(c, doc.section.at.at("Enabled")), doc.redacted()
	} else {
		readSection(c, cfg, doc)
	}
	if len(c.errs) == 0 && doc.root != nil {
		cfg.Orthanc = readOrthanc(c, doc.root)
		if cfg.Idle == "" {
			cfg.Orthanc.TakenOver = takenOver(cfg.Orthanc, cfg.Servers)
			cfg.exact.addOrthanc(cfg.Orthanc)
			warnOrthanc(c, cfg, doc.root)
		}
	}
	if len(c.errs) == 0 {
		warnProxyVariables(c, cfg)
	}
	c.warnExposed()
	cfg.Warnings, cfg.Degraded, cfg.Obeyed, cfg.Files = c.warnings, c.degraded, c.obeyed, c.opts.Files
	return cfg
}

// stayIdle returns why there is nothing to run. What is wrong in a section that is
// off stops no start, unless it is a sidecar's, which has nothing to serve.
func stayIdle(c *checker, at place) string {
	for _, e := range c.errs {
		e.Message += " (Enabled is false, so this is only a warning)"
		c.warnings = append(c.warnings, e.Warning)
	}
	c.errs = nil
	if c.opts.Sidecar {
		c.refuse(at, InvalidValue, "is false, so there is nothing to serve")
	}
	return at.path + " is false"
}

// readSection reads a section that is on.
func readSection(c *checker, cfg *Config, doc *document) {
	section := doc.section
	// What the operator has written can be told from the defaults only now.
	newerRedis := newerRedisKey(objectAt(section.object, "Redis"))
	_, cfg.Proxy.Limited = objectAt(section.object, "Proxy")["TimeoutSeconds"]
	fillDefaults(doc, c.opts.Sidecar)
	cfg.effective, cfg.exact = doc.redacted(), doc.exactly() // now, since reading takes the section apart
	cfg.LogLevel = level(valueOr(section.take("LogLevel"), ""))
	section.decode(cfg)
	section.decode(&cfg.RateLimit)
	c.insecure, cfg.RateLimit.PerAddress = cfg.AllowInsecure, c.opts.Sidecar
	if cfg.EncryptionKey = c.secret(section, "EncryptionKey"); cfg.EncryptionKey.IsSet() {
		c.loaded(cfg.EncryptionKey.LoadKey())
	}
	c.require(section.at.at("SecurityLog"), cfg.SecurityLog)
	readProxy(c, section.part("Proxy"), &cfg.Proxy)
	readBackend(c, cfg, section, newerRedis)
	readServers(c, cfg, section.at.at("Servers"), doc.servers())
	cfg.Redis.checkIdentity(c, section.at.at("Redis"), cfg.Servers)
	if c.opts.Sidecar {
		cfg.Sidecar = readSidecar(c, section)
	}
}

func readBackend(c *checker, cfg *Config, section element, newerRedis string) {
	switch cfg.Backend {
	case BackendRedis:
		cfg.Redis = readRedis(c, section.part("Redis"), newerRedis)
	case BackendGossip:
		cfg.Gossip = readGossip(c, section.part("Gossip"))
	}
	for _, key := range []string{"Redis", "Gossip"} {
		if section.has(key) {
			c.warn(section.at.at(key), "is not used: CacheBackend is %q", cfg.Backend)
		}
	}
}

// ofEveryServer are objects of the section that hold in each server, key by key.
var ofEveryServer = []string{"ResilienceConfig", "TokenBudget"}

// fillDefaults writes the schema's defaults into the section, of the chosen
// backend only, and what holds in every server into each.
func fillDefaults(doc *document, sidecar bool) {
	section := doc.section.object
	for _, key := range []string{"Proxy", "Redis", "Gossip"} {
		if section[key] == nil && (key == "Proxy" || strings.ToLower(key) == section["CacheBackend"]) {
			section[key] = map[string]any{}
		}
	}
	for _, server := range doc.servers() {
		if server.object["TokenRefreshBufferSeconds"] == json.Number("0") {
			delete(server.object, "TokenRefreshBufferSeconds") // which means the default, as in the Go API
		}
		for _, key := range ofEveryServer {
			merged := map[string]any{}
			maps.Copy(merged, objectAt(section, key))
			maps.Copy(merged, objectAt(server.object, key))
			server.object[key] = merged
		}
		fill(server.object, serverSchema, sidecar)
	}
	fill(section, sectionSchema, sidecar)
	if gossip := objectAt(section, "Gossip"); gossip != nil && gossip["Name"] == nil {
		gossip["Name"], _ = os.Hostname() // an unnamed instance works
	}
}

func fill(object map[string]any, p *property, sidecar bool) {
	for key, child := range p.Properties {
		value, found := object[key]
		nested, isObject := value.(map[string]any)
		switch {
		case isObject && child.Properties != nil:
			fill(nested, child, sidecar)
		case !found && child.Default != nil && (sidecar || !child.Sidecar):
			object[key] = child.Default
		}
	}
}

// level returns the level of a name; of "info" and "default" that is slog's zero.
func level(name string) slog.Level {
	return map[string]slog.Level{
		"debug": slog.LevelDebug, "warn": slog.LevelWarn, "warning": slog.LevelWarn, "error": slog.LevelError, "critical": slog.LevelError,
	}[name]
}
