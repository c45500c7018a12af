package config

import (
	"strings"
	"testing"
)

// toleratedRisks returns the warnings about unprotected connections. None of them may degrade the status,
// or an outage could not be told from the normal state.
func toleratedRisks(t *testing.T, cfg *Config) string {
	t.Helper()
	if len(cfg.Degraded) > 0 {
		t.Errorf("these warnings degrade the status: %q", cfg.Degraded)
	}
	var risks []string
	for _, w := range cfg.Warnings {
		if w.Unsafe && !w.isAboutContent {
			risks = append(risks, w.String())
		}
	}
	return strings.Join(risks, "\n")
}
