package httpauth

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/testkit/waitfor"
)

// basicAuthRequest returns a request from addr with the given Basic credentials.
func basicAuthRequest(t *testing.T, user, password, addr string) *http.Request {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
	r.SetBasicAuth(user, password)
	r.RemoteAddr = addr + ":1"
	return r
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantHashCount fails the test unless users has checked exactly want hashes.
func wantHashCount(t testing.TB, description string, users *Users, want int64) {
	t.Helper()
	if got := users.hashCount.Load(); got != want {
		t.Errorf("%s: %d hashes, want %d", description, got, want)
	}
}

const local, remote, other = "127.0.0.1", "192.0.2.1", "192.0.2.2"

func TestUsers_RightPasswordIsHashedOnce(t *testing.T) {
	hash, err := pbkdf2Hash("s3cret:with colon", minIterations)
	must(t, err)
	users, err := NewUsers([]byte("# people\n\nann:" + hash + "\n"))
	must(t, err)
	check := func(user, password string) bool {
		return users.Authorize(basicAuthRequest(t, user, password, local)) == nil
	}
	if !check("ann", "s3cret:with colon") {
		t.Fatal("the right password was refused")
	}
	if check("ann", "s3cret") || check("bob", "s3cret:with colon") || check("", "") {
		t.Fatal("a wrong one was accepted")
	}
	hashes := users.hashCount.Load()
	if !check("ann", "s3cret:with colon") || users.hashCount.Load() != hashes {
		t.Error("the password was hashed a second time")
	}
	changed, err := pbkdf2Hash("new", minIterations)
	must(t, err)
	must(t, users.Load([]byte("ann:"+changed)))
	if check("ann", "s3cret:with colon") || !check("ann", "new") {
		t.Error("the file was changed, but the old password still works")
	}
}

func TestUsers_VerifiedPasswordsSurviveAReload(t *testing.T) {
	ann, err := pbkdf2Hash("ann's", minIterations)
	must(t, err)
	bob, err := pbkdf2Hash("bob's", minIterations)
	must(t, err)
	users, err := NewUsers([]byte("ann:" + ann + "\nbob:" + bob))
	must(t, err)
	for user, password := range map[string]string{"ann": "ann's", "bob": "bob's"} {
		must(t, users.Authorize(basicAuthRequest(t, user, password, local)))
	}
	again, err := pbkdf2Hash("bob's", minIterations) // another salt
	must(t, err)
	must(t, users.Load([]byte("bob:"+again+"\nann:"+ann)))
	hashes := users.hashCount.Load()
	must(t, users.Authorize(basicAuthRequest(t, "ann", "ann's", local)))
	wantHashCount(t, "a user whose line is as it was", users, hashes)
	must(t, users.Authorize(basicAuthRequest(t, "bob", "bob's", local)))
	wantHashCount(t, "a user whose line has changed", users, hashes+1)
	must(t, users.Load([]byte("bob:"+again)))
	if users.Authorize(basicAuthRequest(t, "ann", "ann's", local)) == nil {
		t.Error("a removed user is still accepted")
	}
}

// A hundred clients guess passwords just after the users file was reloaded, as happens after any
// change to it.
func TestUsers_WrongPasswordsDoNotDelayRightOnes(t *testing.T) {
	hash, err := pbkdf2Hash("right", minIterations)
	must(t, err)
	file := []byte("ann:" + hash + "\nbob:" + hash)
	users, err := NewUsers(file)
	must(t, err)
	must(t, users.Authorize(basicAuthRequest(t, "ann", "right", local)))
	must(t, users.Load(append(file, '\n')))

	// No hash check can finish while the test holds the lock.
	users.hashMu.Lock()
	finishChecks := sync.OnceFunc(users.hashMu.Unlock)
	var all sync.WaitGroup
	defer all.Wait()
	defer finishChecks()
	var busy, accepted atomic.Int32
	authorize := func(user, password, addr string) {
		all.Go(func() {
			err := users.Authorize(basicAuthRequest(t, user, password, addr))
			if errors.Is(err, ErrBusy) {
				busy.Add(1)
			} else if err == nil {
				accepted.Add(1)
			}
		})
	}
	const guesses = 100
	for i := range guesses {
		authorize("ann", fmt.Sprint("wrong", i), remote)
	}
	awaitCount(t, "guesses got ErrBusy", &busy, guesses-maxChecksPerAddr)
	authorize("ann", "right", local)
	awaitCount(t, "known users were accepted while the guesses wait", &accepted, 1)
	authorize("bob", "right", other)
	finishChecks()
	all.Wait()
	if n := accepted.Load(); n != 2 {
		t.Errorf("%d requests were accepted, want those of the two users", n)
	}
	wantHashCount(t, "two users and the admitted guesses", users, 2+maxChecksPerAddr)
}

func awaitCount(t *testing.T, what string, count *atomic.Int32, want int32) {
	t.Helper()
	waitfor.Success(t, waitfor.HangTimeout, func() error {
		if got := count.Load(); got != want {
			return fmt.Errorf("%d %s, want %d", got, what, want)
		}
		return nil
	})
}

// One client opens fifty connections at once.
func TestUsers_ConcurrentRequestsOfOneUserShareOneCheck(t *testing.T) {
	hash, err := pbkdf2Hash("right", minIterations)
	must(t, err)
	users, err := NewUsers([]byte("ann:" + hash))
	must(t, err)
	var all sync.WaitGroup
	for range 50 {
		all.Go(func() {
			if err := users.Authorize(basicAuthRequest(t, "ann", "right", remote)); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	wantHashCount(t, "fifty requests", users, 1)
}

// A request misses the cache, and is then delayed until another request has finished the same check.
func TestUsers_ADelayedRequestUsesTheCheckThatHasJustEnded(t *testing.T) {
	hash, err := pbkdf2Hash("right", minIterations)
	must(t, err)
	users, err := NewUsers([]byte("ann:" + hash))
	must(t, err)
	request := basicAuthRequest(t, "ann", "right", remote)
	must(t, users.Authorize(request))
	for password, want := range map[string]bool{"right": true, "wrong": false} {
		key := checkKey{users.table.Load(), users.digester.digest("ann", password)}
		if ok, err := users.joinOrRunCheck(t.Context(), netutil.RateLimitAddr(request.RemoteAddr), key, "ann", password); ok != want || err != nil {
			t.Errorf("the %s password: %v, %v", password, ok, err)
		}
	}
	wantHashCount(t, "two different passwords", users, 2)
}

func TestUsers_AcceptsHtpasswdAndPasslibHashes(t *testing.T) {
	for name, hash := range map[string]string{ // hashes of "canary word", made with crypt(3)
		"htpasswd": "$2y$05$abcdefghijklmnopqrstuu/12EHU0R1/OMcyt/976uZABsE2ncRJi",
		"OpenBSD":  "$2b$05$abcdefghijklmnopqrstuu/12EHU0R1/OMcyt/976uZABsE2ncRJi",
		"older":    "$2a$05$abcdefghijklmnopqrstuu/12EHU0R1/OMcyt/976uZABsE2ncRJi",
		"passlib":  "$pbkdf2-sha256$10000$MDEyMzQ1Njc4OWFiY2RlZg$" + passlibSum,
	} {
		users, err := NewUsers([]byte("ann:" + hash))
		must(t, err)
		if err := users.Authorize(basicAuthRequest(t, "ann", "canary word", local)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for _, user := range []string{"ann", "bob"} {
			if users.Authorize(basicAuthRequest(t, user, "canary", local)) == nil {
				t.Errorf("%s: a wrong password is accepted", name)
			}
		}
	}
}

const passlibSum = "LOSG2DkuhDGwj.Yth0FZNKq2kOAVk5Rpo1mJdoUZmgg"

func TestHashPassword_UsesHtpasswdsBcryptFormat(t *testing.T) {
	hash, err := HashPassword("canary word")
	must(t, err)
	if !strings.HasPrefix(hash, "$2y$12$") || len(hash) != 60 {
		t.Errorf("hash %s", hash)
	}
	long := strings.Repeat("x", 72) // bcrypt uses only the first 72 bytes
	for _, password := range []string{long, long + "y", strings.Repeat("ä", 40)} {
		hash, err := HashPassword(password)
		must(t, err)
		users, err := NewUsers([]byte("ann:" + hash))
		must(t, err)
		if err := users.Authorize(basicAuthRequest(t, "ann", password, local)); err != nil {
			t.Errorf("%d bytes: %v", len(password), err)
		}
		if users.Authorize(basicAuthRequest(t, "ann", password+"z", local)) == nil {
			t.Errorf("%d bytes: accepted with an extra character", len(password))
		}
	}
}

func TestUsers_RefusesUnusableFiles(t *testing.T) {
	const good = "$pbkdf2-sha256$600000$MDEyMzQ1Njc4OWFiY2RlZg$1JJXwn6vjVqEWr6TpN8Do8IWGk8TDNvKOWCqiuDFbz4"
	const crypt = "$2y$05$abcdefghijklmnopqrstuu/12EHU0R1/OMcyt/976uZABsE2ncRJi"
	for _, line := range []string{good, crypt} {
		if _, err := NewUsers([]byte("ann:" + line)); err != nil {
			t.Fatalf("the good one: %v", err)
		}
	}
	for name, file := range map[string]string{
		"empty": "", "comment": "# x", "no colon": "ann", "no name": ":" + good, "clear text": "ann:canary",
		"short bcrypt": "ann:$2y$05$canarycanarycanary", "few rounds": "ann:" + strings.Replace(good, "600000", "1", 1),
		"rounds": "ann:" + strings.Replace(good, "600000", "99999999999", 1), "salt": "ann:" + strings.Replace(good, "MDEyMzQ1Njc4OWFiY2RlZg", "MDE", 1),
		"sum": "ann:" + good[:len(good)-4], "twice": "ann:" + good + "\nann:" + good,
		"cheap": "ann:" + strings.Replace(crypt, "$05$", "$04$", 1), "too costly": "ann:" + strings.Replace(crypt, "$05$", "$31$", 1),
		"bad character": "ann:" + strings.Replace(crypt, "abc", "a!c", 1), "md5": "ann:$apr1$canary$canarycanarycanarycana", "sha": "ann:{SHA}canarycanarycanarycanarycan=",
	} {
		_, err := NewUsers([]byte(file))
		if err == nil || strings.Contains(err.Error(), "canary") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestBearer_RefusesUnusableTokens(t *testing.T) {
	for _, bad := range []string{"", "short", "0123456789 abcdef0123", "line one 0123456\nline two", strings.Repeat("\x00", 20), strings.Repeat("x", 1025), "0123456789abcdef\u00e9"} {
		if _, err := Bearer([]byte(bad)); err == nil {
			t.Errorf("%q was accepted as a token", bad)
		}
	}
}
