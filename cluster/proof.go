package cluster

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
)

// A certificate of the derived CA proves that its holder has the secret, and
// names the instance. One of an operator's own CA proves neither: every machine
// of the site may have one. There each side says right after the handshake, and
// before anything else, which instance it is, and proves that it holds a secret
// of the ring:
//
//	version 1 | instance id 16 | MAC 32
//
// The MAC is HMAC-SHA-256 over keying material exported from this very session
// (RFC 8446, 7.5), which no other session has, and the id. The material is
// another for each direction, so what came from a peer cannot be sent back to
// it. The client goes first, and a stranger is told no more than that its proof
// is none: zeros in place of ours. It costs one round trip, for the client says
// nothing else before it has seen the server's.
const (
	proofVersion = 1
	proofSize    = 1 + idSize + sha256.Size

	// RFC 5705 leaves labels that begin so to private use.
	proofLabel  = "EXPERIMENTAL orthanc-oauth key ring 1 "
	bindingSize = 32
)

// channelBinding returns the material that the proof of one side is made over.
func channelBinding(c *tls.Conn, side string) ([]byte, error) {
	cs := c.ConnectionState()
	material, err := cs.ExportKeyingMaterial(proofLabel+side, nil, bindingSize)
	if err != nil {
		return nil, fmt.Errorf("export keying material: %w", err)
	}
	return material, nil
}

// makeProof returns what this instance says where its side of a session has a
// binding. The first secret of the ring makes it.
func (s *keyring) makeProof(binding []byte) []byte {
	b := append([]byte{proofVersion}, s.id...)
	return append(b, proofMAC(s.proofKeys[0], binding, s.id)...)
}

// verifyProof returns the instance that has proved that it holds any secret of the
// ring.
func (s *keyring) verifyProof(binding, b []byte) (id string, err error) {
	if len(b) != proofSize || b[0] != proofVersion || !validID(string(b[1:1+idSize])) {
		return "", fmt.Errorf("%w: it sent no valid proof", errWrongKey)
	}
	id, mac := string(b[1:1+idSize]), b[1+idSize:]
	for _, key := range s.proofKeys {
		if hmac.Equal(mac, proofMAC(key, binding, id)) {
			return id, nil
		}
	}
	return "", fmt.Errorf("%w: its proof is under no secret of our ring", errWrongKey)
}

func proofMAC(key, binding []byte, id string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(binding)
	mac.Write([]byte(id))
	return mac.Sum(nil)
}

// exchangeProofs has both sides prove that they hold the ring, and returns who the
// other one is. It ends with ctx.
func (s *keyring) exchangeProofs(ctx context.Context, c *tls.Conn, side string) (id string, err error) {
	stop := context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })
	if side == sideClient {
		if err = s.sendProof(c, sideClient); err == nil {
			id, err = s.receiveProof(c, sideServer)
		}
	} else {
		if id, err = s.receiveProof(c, sideClient); err == nil {
			err = s.sendProof(c, sideServer)
		}
	}
	if !stop() {
		return "", ctx.Err() // closed under our hands, or about to be
	}
	return id, err
}

func (s *keyring) sendProof(c *tls.Conn, side string) error {
	binding, err := channelBinding(c, side)
	if err == nil {
		_, err = c.Write(s.makeProof(binding))
	}
	return err
}

// receiveProof reads the proof of a side, and where it is none tells the other end.
func (s *keyring) receiveProof(c *tls.Conn, side string) (id string, err error) {
	binding, err := channelBinding(c, side)
	if err != nil {
		return "", err
	}
	b := make([]byte, proofSize)
	if _, err := io.ReadFull(c, b); err != nil {
		return "", fmt.Errorf("read proof: %w", err)
	}
	if b[0] == 0 {
		return "", fmt.Errorf("%w: it does not accept our proof", errWrongKey)
	}
	if id, err = s.verifyProof(binding, b); err != nil && side == sideClient {
		// Or the client could not tell a refusal from a broken connection.
		_, _ = c.Write(make([]byte, proofSize))
	}
	return id, err
}
