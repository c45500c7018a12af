package admin

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/netx/httpauth"
)

// Operators lets in whoever has the admin token, and the browsers of those who have it,
// which cannot be told to send one. Links and sessions belong to the token that they were
// asked for with, and end with it.
type Operators struct {
	cookieName string // holds a session. Browsers know no ports, so each process has a name of its own
	current    atomic.Pointer[tokenState]
}

// tokenState is what one admin token lets in.
type tokenState struct {
	sessionStore

	tokenHash [sha256.Size]byte // its digest
	hasToken  func(*http.Request) bool
}

// NewOperators returns those who have the token in the content of AdminTokenFile.
func NewOperators(file []byte) (*Operators, error) {
	o := &Operators{cookieName: "orthanc-oauth-" + rand.Text()[:8]}
	return o, o.Load(file)
}

// Load takes the token of a changed file into use. On an error, and where it is the same
// one, nothing changes.
func (o *Operators) Load(file []byte) error {
	hasToken, err := httpauth.Bearer(file)
	if err != nil {
		return err
	}
	tokenHash := sha256.Sum256(bytes.TrimSpace(file))
	if current := o.current.Load(); current == nil || current.tokenHash != tokenHash {
		o.current.Store(&tokenState{tokenHash: tokenHash, hasToken: hasToken})
	}
	return nil
}

// isAuthenticated reports whether a request is an operator's.
func (o *Operators) isAuthenticated(r *http.Request) bool {
	return o.current.Load().hasToken(r) || o.inSession(r)
}

// inSession reports whether a request is of a browser that was let in.
func (o *Operators) inSession(r *http.Request) bool {
	current := o.current.Load()
	return slices.ContainsFunc(r.CookiesNamed(o.cookieName), func(c *http.Cookie) bool { return current.hasSession(c.Value) })
}

// newLoginCode returns a link for whoever sends the token: a session does not make another one.
func (o *Operators) newLoginCode(r *http.Request) (code string, ok bool) {
	current := o.current.Load()
	if !current.hasToken(r) {
		return "", false
	}
	return current.newLink(), true
}

// logIn lets the browser in that comes with a link.
func (o *Operators) logIn(w http.ResponseWriter, r *http.Request) bool {
	session, ok := o.current.Load().redeemLink(r.URL.Query().Get("code"))
	if ok {
		o.setCookie(w, r, session, sessionLifetime)
	}
	return ok
}

// logOut ends a browser's session.
func (o *Operators) logOut(w http.ResponseWriter, r *http.Request) {
	for _, c := range r.CookiesNamed(o.cookieName) {
		o.current.Load().endSession(c.Value)
	}
	o.setCookie(w, r, "", -time.Second)
}

func (o *Operators) setCookie(w http.ResponseWriter, r *http.Request, session string, lifetime time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: o.cookieName, Value: session, Path: "/", MaxAge: int(lifetime / time.Second), HttpOnly: true, Secure: httpauth.IsSecure(r),
		SameSite: http.SameSiteLaxMode, // links on other sites open the page; what else those send is refused, see foreign
	})
}
