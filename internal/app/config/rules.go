package config

import "orthanc-oauth/internal/app/rules"

// readRules reads the settings Match and Exclude of a server.
func readRules(c *checker, e jsonObject) rules.Set {
	return rules.Set{Match: readPatterns(c, e, "Match", rules.ParseMatch), Exclude: readPatterns(c, e, "Exclude", rules.ParseExclusion)}
}

// readPatterns names a wrong pattern by its position, because it may name a patient, and errors are logged.
func readPatterns(c *checker, e jsonObject, key string, parse func(string) (rules.Pattern, error)) (patterns []rules.Pattern) {
	texts := stringsOf(e.take(key))
	if c.opts.Sidecar && len(texts) > 0 {
		c.addError(e.path.child(key), InvalidValue, "a sidecar cannot obey rules, because it does not choose the studies; use the plugin, "+
			"or remove this setting and give the flags --match and --exclude to the commands verify and send")
		return nil
	}
	for i, text := range texts {
		if pattern, err := parse(text); err != nil {
			c.addError(e.path.child(key), InvalidValue, "pattern %d: %v", i+1, err)
		} else {
			patterns = append(patterns, pattern)
		}
	}
	return patterns
}
