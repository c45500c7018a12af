package config

import "crypto/fips140"

// warnStrictFIPS warns if this process forbids the way in which package tokens uses AES-GCM. That is not an
// error, because Orthanc can still receive images.
func warnStrictFIPS(c *checker) {
	const message = "GODEBUG has fips140=only, with which no token can be obtained; change it to fips140=on, and restart"
	if fips140.Enforced() {
		c.warn(keyPath{}, message)
		c.degraded = append(c.degraded, message)
	}
}
