package config

import "strconv"

// An empty Google credentials file selects the machine's own account. That is only a warning, because
// some set-ups rely on it. No other empty file selects another identity.

// googleFile is a Google credentials file that a server names.
type googleFile struct {
	at      keyPath
	account Account
}

// warnIfEmpty warns if a credentials file is empty now, and names the identity that is used instead.
func (c *checker) warnIfEmpty(f googleFile) {
	if content, err := c.opts.Files.Read(f.account.File, maxSecretBytes); err != nil || len(content) > 0 {
		return
	}
	identity := "default service account"
	if f.account.Email != "" {
		identity = "service account " + strconv.Quote(f.account.Email)
	}
	c.warn(f.at, "file %q is empty, so this machine's %s is used instead; save the credentials in the file, or remove this setting if you want that account",
		f.account.File, identity)
	c.warnings[len(c.warnings)-1].isAboutContent = true
}

// EmptyFileWarnings returns a warning for each credentials file that is empty now.
func (c *Config) EmptyFileWarnings() []Warning {
	current := checker{opts: Options{Files: c.Files}}
	for _, f := range c.googleFiles {
		current.warnIfEmpty(f)
	}
	return current.warnings
}
