package idptest

import (
	"crypto/sha256"
	"encoding/hex"
	"net"
	"net/http"
	"time"
)

// TokenUse records that a client presented a token to the gate. To keep the log small, a client's
// repeated uses of the same token in the same state are recorded at most once a second.
type TokenUse struct {
	At    time.Time  `json:"at"`
	From  string     `json:"from"`  // address, without the port
	Token string     `json:"token"` // the token's Fingerprint
	State TokenState `json:"state"`
	Mark  string     `json:"mark"` // the request's MarkHeader, if any
}

// Fingerprint returns a short hash that identifies a token, so that records need not contain the
// token itself.
func Fingerprint(token string) string {
	if token == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:8])
}

// tokenUseLog records which client used which token, and when.
type tokenUseLog struct {
	uses []TokenUse
	last map[string]TokenUse // by client address
}

// maxUses limits the number of records. It is enough for hours of a chaos run.
const maxUses = 1 << 16

func (l *tokenUseLog) record(r *http.Request, token string, state TokenState) {
	if l.last == nil {
		l.last = map[string]TokenUse{}
	}
	u := TokenUse{At: time.Now(), From: remoteHost(r), Token: Fingerprint(token), State: state, Mark: r.Header.Get(MarkHeader)}
	if last := l.last[u.From]; last.Token == u.Token && last.State == u.State && u.At.Sub(last.At) < time.Second || len(l.uses) >= maxUses {
		return
	}
	l.last[u.From] = u
	l.uses = append(l.uses, u)
}

// remoteHost returns the address that a request came from, without the port.
func remoteHost(r *http.Request) string {
	h, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return r.RemoteAddr
	}
	return h
}

// Uses returns the recorded uses of tokens, oldest first.
func (g *Gate) Uses() []TokenUse {
	g.mu.Lock()
	defer g.mu.Unlock()
	return append([]TokenUse{}, g.useLog.uses...)
}
