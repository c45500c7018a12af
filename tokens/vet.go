package tokens

import "orthanc-oauth/backend"

var _ backend.Credentials = (*Manager)(nil)

// MAC returns 32 bytes of HMAC-SHA-256 over fields, each preceded by its length,
// under a key that only a holder of the credential of key has; nil for a key that is
// not configured here. A backend proves by it what is said about a key, since a peer
// may have the cluster's secret and not the credential.
func (m *Manager) MAC(key string, fields ...string) []byte {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	return c.computeMAC(fields...)
}

// Tell implements backend.Credentials: what is told is the tally of the client.
func (m *Manager) Tell(key string) []byte {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	return c.usage.Encode()
}

// Hear implements backend.Credentials.
func (m *Manager) Hear(key string, encoded []byte) {
	if c, ok := m.credentialForKey(key); ok {
		_ = c.usage.Merge(encoded) // what cannot be read is of another version
	}
}

// Vet reports whether this process could use an entry of key: it opens under
// the credential and is bound to its stamp. A backend asks before it holds what
// a peer sent, since a peer may have the cluster's secret and not the
// credential. Entries of keys that are not configured here pass: nobody here
// will use them.
func (m *Manager) Vet(key string, e backend.Entry) error {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	_, err := c.openEntry(e)
	return err
}
