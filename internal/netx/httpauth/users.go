package httpauth

import (
	"bufio"
	"bytes"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"

	"orthanc-oauth/internal/netx/netutil"
)

// The errors with which a request is denied.
var (
	ErrCredentials = errors.New("the credentials are missing or wrong")
	ErrBusy        = errors.New("too many passwords are being checked at once; try again in a few seconds")
)

// Users checks HTTP Basic credentials against a users file. Each line has one of these forms:
//
//	name:$2y$COST$SALTANDHASH
//	name:$pbkdf2-sha256$ITERATIONS$SALT$HASH
//
// htpasswd -B and HashPassword write the first form. Python's passlib writes the second, with salt
// and hash in unpadded base64 whose 62nd character is "." or "+". Empty lines and lines that begin
// with # are skipped. Plaintext passwords are refused.
//
// Checking a hash takes 0.2 s, so a correct password is hashed only once. Later requests are
// compared with a cached keyed digest, as long as the user's line is unchanged. Other passwords are
// checked one at a time, and only a few may wait. Password guessing therefore uses at most one
// core, and further requests get ErrBusy.
type Users struct {
	table    atomic.Pointer[userTable]
	digester *credentialDigester

	hashMu       sync.Mutex // held while a hash is checked
	mu           sync.Mutex // guards the two maps below
	checks       map[checkKey]*passwordCheck
	checksByAddr map[netip.Addr]int // the number of pending checks of each address
	hashCount    atomic.Int64
}

// These constants limit the password checks that are running or waiting. Eight checks take two
// seconds, which a client tolerates. One address may have only two of them, so that a single
// attacker cannot lock out everyone else. Loopback is exempt from the limit per address, because
// all local clients share it.
const (
	maxChecks        = 8
	maxChecksPerAddr = 2
)

// userTable is one version of the users file, with the passwords verified so far.
type userTable struct {
	hashes  map[string]passwordHash
	slowest passwordHash // used for unknown user names, so that the timing does not reveal which names exist

	mu       sync.Mutex
	verified map[string][32]byte // by user: the digest of the last correct credentials
}

// checkKey identifies a password check. Concurrent requests with the same key share one check.
type checkKey struct {
	table *userTable
	sum   [32]byte
}

// passwordCheck is a hash check that is running or waiting.
type passwordCheck struct {
	done chan struct{}
	ok   bool // valid once done is closed
}

// maxUsers limits the number of users in a file.
const maxUsers = 10_000

// NewUsers parses the content of a users file, which must list at least one user.
func NewUsers(file []byte) (*Users, error) {
	u := &Users{digester: newCredentialDigester(), checks: map[checkKey]*passwordCheck{}, checksByAddr: map[netip.Addr]int{}}
	return u, u.Load(file)
}

// Load replaces the users with those in file. If it returns an error, the previous users stay in
// effect.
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
		return errors.New("users file: it contains no users; create a line for each with orthanc-oauth hash-password NAME")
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
		return errors.New("expected name:hash; create the line with orthanc-oauth hash-password NAME")
	}
	h, err := parseHash(text)
	switch {
	case err != nil:
		return fmt.Errorf("user %q: %w", name, err)
	case len(t.hashes) >= maxUsers:
		return fmt.Errorf("the file has more than %d users, which is the limit", maxUsers)
	}
	if _, twice := t.hashes[name]; twice {
		return fmt.Errorf("user %q is listed twice", name)
	}
	t.hashes[name] = h
	if h.work > t.slowest.work {
		t.slowest = h
	}
	return nil
}

// inheritVerified copies the verified credentials of users whose line is unchanged. Otherwise all
// users would queue for a hash check after a reload, behind any password guesses.
func (t *userTable) inheritVerified(old *userTable) {
	old.mu.Lock()
	defer old.mu.Unlock()
	for name, sum := range old.verified {
		if h, still := t.hashes[name]; still && h.text == old.hashes[name].text {
			t.verified[name] = sum
		}
	}
}

// Authorize returns nil if a request carries a user's valid credentials. Otherwise it returns
// ErrCredentials or ErrBusy.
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
	ok, err := u.joinOrRunCheck(r.Context(), netutil.RateLimitAddr(r.RemoteAddr), checkKey{t, sum}, name, password)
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

// joinOrRunCheck checks a password, or waits for the result if the same check is already pending.
// It returns ErrBusy if too many checks are pending.
func (u *Users) joinOrRunCheck(ctx context.Context, from netip.Addr, key checkKey, name, password string) (bool, error) {
	u.mu.Lock()
	c, inProgress := u.checks[key]
	if !inProgress {
		if key.table.isVerified(name, key.sum) { // The same check may have ended since the caller looked.
			u.mu.Unlock()
			return true, nil
		}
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
		return false, ErrBusy // the client is gone and will not see this error
	}
}

// finishCheck removes a pending check and releases the requests that wait for it.
func (u *Users) finishCheck(key checkKey, from netip.Addr, c *passwordCheck) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.checks, key)
	if u.checksByAddr[from]--; u.checksByAddr[from] == 0 {
		delete(u.checksByAddr, from)
	}
	close(c.done)
}

// checkPassword compares a password with the user's hash, and caches a match. Checks run one at a
// time, so that password guessing uses at most one core.
func (u *Users) checkPassword(key checkKey, name, password string) bool {
	u.hashMu.Lock()
	defer u.hashMu.Unlock()
	t := key.table
	hash, exists := t.hashes[name]
	if !exists {
		hash = t.slowest // an unknown name must take as long as a known name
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
