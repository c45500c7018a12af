package tokens

import "orthanc-oauth/backend"

// backendCredentials gives a manager's backend the operations that need a client secret.
type backendCredentials struct{ *Manager }

// Resolve implements backend.Credentials. It returns the function that acquires a token for key, or
// false if the key is not configured here.
func (m backendCredentials) Resolve(key string) (backend.FillFunc, bool) {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil, false
	}
	return c.fillForPeer, true
}

// MAC implements backend.Credentials. It returns the 32-byte HMAC-SHA-256 of the length-prefixed
// fields, under a key derived from the credential of key, or nil if key is not configured here.
// Backends authenticate their messages about a key with it, because a peer may have the gossip
// secret but not the credential.
func (m backendCredentials) MAC(key string, fields ...string) []byte {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	return c.computeMAC(fields...)
}

// Tell implements backend.Credentials. It returns the encoded token request counts of the key's
// client, to be sent to peers.
func (m backendCredentials) Tell(key string) []byte {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	return c.usage.Encode()
}

// Hear implements backend.Credentials. It merges the token request counts that a peer's Tell
// returned.
func (m backendCredentials) Hear(key string, encoded []byte) {
	if c, ok := m.credentialForKey(key); ok {
		_ = c.usage.Merge(encoded) // counts that cannot be decoded come from another version
	}
}

// Vet implements backend.Credentials. It returns an error unless the entry decrypts under the
// credential of key and matches its stamp (version). A backend calls it before storing an entry
// from a peer, because a peer may have the gossip secret but not the credential. Entries of keys
// that are not configured here pass, since this process never uses them.
func (m backendCredentials) Vet(key string, e backend.Entry) error {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil
	}
	_, err := c.openEntry(e)
	return err
}
