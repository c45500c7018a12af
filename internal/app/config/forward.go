package config

import "orthanc-oauth/internal/util/hint"

// These texts say that Forward has no effect in a sidecar, and what to do instead.
const (
	SidecarCannotForward = "new images are not forwarded, because a sidecar cannot see what Orthanc stores"
	SidecarForwardAdvice = "use the plugin; or remove Forward, and use the script of docs/operations/forwarding-script.md"
)

// warnForward warns if a server has Forward although it cannot work. That is no error, because Orthanc
// must still start and receive images.
func warnForward(c *checker, at keyPath, root map[string]any) {
	switch {
	case c.opts.Sidecar:
		c.warn(at, "%s; %s", SidecarCannotForward, SidecarForwardAdvice)
	case root["ReadOnly"] == true:
		c.warn(at, "new images are not forwarded, because this Orthanc is ReadOnly; set Forward on the Orthancs that receive the images")
	}
}

// warnDisabledForward warns about a disabled server that has Forward. An operator who disables it for
// the archive's maintenance expects the images to wait, but they are skipped for good.
func warnDisabledForward(c *checker, cfg *Config, server keyPath) {
	if c.opts.Sidecar {
		return
	}
	c.warn(server.child("Enabled"), "%s", DescribeDisabledForward(server.server).Advice)
	cfg.DisabledForward = append(cfg.DisabledForward, server.server)
}

// DescribeDisabledForward says what it means that a server with Forward is disabled, and what to do.
func DescribeDisabledForward(server string) hint.Remedy {
	return hint.Do("new images are not forwarded, now or later, because the server is disabled; enable it, even during the archive's maintenance. "+
		"To list the skipped studies, run {command}, or with a longer period; send only the studies that belong in that archive",
		hint.Command{"send", hint.ServerArgument(server), "--since", "7d", "--dry-run"})
}

// CountForwarding returns the number of enabled servers that have Forward.
func (c *Config) CountForwarding() (count int) {
	for _, s := range c.Servers {
		if s.Forward {
			count++
		}
	}
	return count
}
