package config

import (
	"net/url"

	"orthanc-oauth/internal/netx/netutil"
)

// warnProxyVariables warns once about each host for which the proxy environment variables are
// ambiguous.
func warnProxyVariables(c *checker, cfg *Config) {
	warned := map[string]bool{}
	for _, server := range cfg.Servers {
		for _, address := range []string{server.URL, server.TokenEndpoint} {
			target, err := url.Parse(address)
			if err != nil || target.Host == "" {
				continue
			}
			ambiguity := netutil.FindProxyAmbiguity(target, cfg.Orthanc.HTTPProxy.Reveal(), c.getenv)
			if ambiguity != nil && !warned[ambiguity.String()] {
				warned[ambiguity.String()] = true
				c.warn(keyPath{}, "%s", ambiguity)
			}
		}
	}
}
