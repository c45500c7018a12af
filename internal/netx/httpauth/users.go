package httpauth

import (
	"bufio"
	"bytes"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
)

// Why a request may not go on.
var (
	ErrCredentials = errors.New("the credentials are missing or wrong")
	ErrBusy        = errors.New("too many passwords are being checked")
)

// Users checks HTTP Basic credentials against a users file. Each line is
//
//	name:$2y$COST$SALTANDHASH
//	name:$pbkdf2-sha256$ITERATIONS$SALT$HASH
//
// as htpasswd -B and HashPassword write the first, and Python's passlib the second
// (salt and hash in base64 without padding, "." or "+" for the 62nd character);
// empty lines and lines that begin with # are skipped. Passwords in the clear are
// refused.
//
// A hash takes 0.2 s to check, so it is checked once: after that a keyed digest of
// what was right is compared, for as long as the line stays as it is. Others are
// checked one at a time, and few may wait for their turn: who tries passwords gets
// one core at most, and ErrBusy beyond that.
type Users struct {
	table    atomic.Pointer[userTable]
	digester *credentialDigester

	hashMu       sync.Mutex // held while a hash is checked
	mu           sync.Mutex // guards what follows
	checks       map[checkKey]*passwordCheck
	checksByAddr map[netip.Addr]int // checks by address
	hashCount    atomic.Int64
}

// The bounds of checks that run or wait. Eight take two seconds, which is what a
// client bears; a quarter of them may be of one address, so that one guesser does
// not keep all others out. On loopback all share one address.
const (
	maxChecks        = 8
	maxChecksPerAddr = 2
)

type userTable struct {
	hashes  map[string]passwordHash
	slowest passwordHash // for names that do not exist

	mu       sync.Mutex
	verified map[string][32]byte // by user; at most one each
}

// checkKey is a question: the same one is asked once, whoever waits for the answer.
type checkKey struct {
	table *userTable
	sum   [32]byte
}

// passwordCheck is a hash that is checked, or will be.
type passwordCheck struct {
	done chan struct{}
	ok   bool // once done
}

// maxUsers bounds a users file.
const maxUsers = 10_000

// NewUsers reads the content of a users file. It must name somebody.
func NewUsers(file []byte) (*Users, error) {
	u := &Users{digester: newCredentialDigester(), checks: map[checkKey]*passwordCheck{}, checksByAddr: map[netip.Addr]int{}}
	return u, u.Load(file)
}

// Load replaces the users, after the file has changed. On an error nothing does.
func (u *Users) Load(file []byte) error {
	t := &userTable{hashes: map[string]passwordHash{}, verified: map[string][32]byte{}}
	lines := bufio.NewScanner(bytes.NewReader(file))
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if err := t.addLine(line); err != nil {
			return fmt.Errorf("users file, line %d: %w", n, err)
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("users file: %w", err)
	}
	if len(t.hashes) == 0 {
		return errors.New("users file: it names no user")
	}
	if old := u.table.Load(); old != nil {
		t.inheritVerified(old)
	}
	u.table.Store(t)
	return nil
}

func (t *userTable) addLine(line string) error {
	name, text, ok := strings.Cut(line, ":")
	if !ok || name == "" {
		return errors.New("expected name:hash")
	}
	h, err := parseHash(text)
	switch {
	case err != nil:
		return fmt.Errorf("user %q: %w", name, err)
	case len(t.hashes) >= maxUsers:
		return fmt.Errorf("more than %d users", maxUsers)
	}
	if _, twice := t.hashes[name]; twice {
		return fmt.Errorf("user %q: named twice", name)
	}
	t.hashes[name] = h
	if h.work > t.slowest.work {
		t.slowest = h
	}
	return nil
}

// inheritVerified takes over what was verified of users whose line has not changed: all
// of them at once would otherwise queue for the hash, behind whoever tries
// passwords.
func (t *userTable) inheritVerified(old *userTable) {
	old.mu.Lock()
	defer old.mu.Unlock()
	for name, sum := range old.verified {
		if h, still := t.hashes[name]; still && h.text == old.hashes[name].text {
			t.verified[name] = sum
		}
	}
}

// Authorize reports whether a request carries a user's credentials: nil, or
// ErrCredentials, or ErrBusy.
func (u *Users) Authorize(r *http.Request) error {
	name, password, ok := r.BasicAuth()
	if !ok || !hasOneAuthHeader(r) {
		return ErrCredentials
	}
	t := u.table.Load()
	sum := u.digester.digest(name, password)
	if t.isVerified(name, sum) {
		return nil
	}
	ok, err := u.joinOrRunCheck(r.Context(), rateLimitAddr(r), checkKey{t, sum}, name, password)
	if err == nil && !ok {
		return ErrCredentials
	}
	return err
}

func (t *userTable) isVerified(name string, sum [32]byte) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	known, ok := t.verified[name]
	return ok && subtle.ConstantTimeCompare(known[:], sum[:]) == 1
}

// joinOrRunCheck answers a question that is not asked yet, or waits for the answer.
func (u *Users) joinOrRunCheck(ctx context.Context, from netip.Addr, key checkKey, name, password string) (bool, error) {
	u.mu.Lock()
	c, inProgress := u.checks[key]
	if !inProgress {
		if len(u.checks) >= maxChecks || u.checksByAddr[from] >= maxChecksPerAddr && !from.IsLoopback() {
			u.mu.Unlock()
			return false, ErrBusy
		}
		c = &passwordCheck{done: make(chan struct{})}
		u.checks[key] = c
		u.checksByAddr[from]++
	}
	u.mu.Unlock()
	if !inProgress {
		defer u.finishCheck(key, from, c)
		c.ok = u.checkPassword(key, name, password)
		return c.ok, nil
	}
	select {
	case <-c.done:
		return c.ok, nil
	case <-ctx.Done():
		return false, ErrBusy // to nobody
	}
}

// finishCheck lets those go on who wait for a check.
func (u *Users) finishCheck(key checkKey, from netip.Addr, c *passwordCheck) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.checks, key)
	if u.checksByAddr[from]--; u.checksByAddr[from] == 0 {
		delete(u.checksByAddr, from)
	}
	close(c.done)
}

// checkPassword checks one password. One at a time: somebody who tries passwords gets one
// core at most.
func (u *Users) checkPassword(key checkKey, name, password string) bool {
	u.hashMu.Lock()
	defer u.hashMu.Unlock()
	t := key.table
	hash, exists := t.hashes[name]
	if !exists {
		hash = t.slowest // as slow as a name that exists
	}
	u.hashCount.Add(1)
	if !hash.matches(password) || !exists {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.verified[name] = key.sum
	return true
}

// rateLimitAddr returns the address that a request comes from, and of an IPv6 one its
// network, of which a caller has as many addresses as it likes.
func rateLimitAddr(r *http.Request) netip.Addr {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return netip.Addr{}
	}
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Addr{}
	}
	addr = addr.Unmap().WithZone("")
	if addr.Is6() && !addr.IsLoopback() {
		if network, err := addr.Prefix(64); err == nil {
			return network.Addr()
		}
	}
	return addr
}
