package tokens

import "orthanc-oauth/backend"

var _ backend.Credentials = (*Manager)(nil)

// MAC implements backend.Credentials. It returns the 32-byte HMAC-SHA-256 of the length-prefixed
// fields, under a key derived from the credential of key, or nil if key is not configured here.
// Backends authenticate their messages about a key with it, because a peer may have the gossip
// secret but not the credential.
//
// MAC exists for the backends; programs do not need it.
func (m *Manager) MAC(key string, fields ...string) []byte {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	return c.computeMAC(fields...)
}

// Tell implements backend.Credentials. It returns the encoded token request counts of the key's
// client, to be sent to peers. It exists for the backends; programs do not need it.
func (m *Manager) Tell(key string) []byte {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	return c.usage.Encode()
}

// Hear implements backend.Credentials. It merges the token request counts that a peer's Tell
// returned. It exists for the backends; programs do not need it.
func (m *Manager) Hear(key string, encoded []byte) {
	if c, ok := m.credentialForKey(key); ok {
		_ = c.usage.Merge(encoded) // counts that cannot be decoded come from another version
	}
}

// Vet implements backend.Credentials. It returns an error unless the entry decrypts under the
// credential of key and matches its stamp (version). A backend calls it before storing an entry
// from a peer, because a peer may have the gossip secret but not the credential. Entries of keys
// that are not configured here pass, since this process never uses them.
//
// Vet exists for the backends; programs do not need it.
func (m *Manager) Vet(key string, e backend.Entry) error {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	_, err := c.openEntry(e)
	return err
}
