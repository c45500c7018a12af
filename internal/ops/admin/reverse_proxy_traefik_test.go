//go:build chaos

package admin

import (
	"strconv"
	"testing"
)

// Debian has no package of Traefik. make chaos SUITE=foreign installs it and runs this case.
func init() {
	reverseProxies["traefik"] = func(t *testing.T, port int, one, two string) {
		startProxyProcess(t, "traefik", []string{"--global.checknewversion=false", "--global.sendanonymoususage=false", "--entrypoints.a.address=127.0.0.1:" + strconv.Itoa(port), "--entrypoints.b.address=[::1]:" + strconv.Itoa(port), "--providers.file.filename"}, `
http:
  routers:
    one: {rule: "PathPrefix(%[4]s/one%[4]s)", middlewares: [strip], service: one}
    two: {rule: "PathPrefix(%[4]s/two%[4]s)", middlewares: [strip], service: two}
  middlewares: {strip: {stripPrefix: {prefixes: [/one, /two]}}}
  services:
    one: {loadBalancer: {servers: [{url: "%[2]s"}]}}
    two: {loadBalancer: {servers: [{url: "%[3]s"}]}}
# %[1]d
`, port, one, two, "`")
	}
}
