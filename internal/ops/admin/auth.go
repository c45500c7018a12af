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

// Authenticator admits callers that send the admin token. A browser cannot be made to send that
// token, so it gets a session cookie through a login link instead. Links and sessions become
// invalid when the admin token changes.
type Authenticator struct {
	cookieName string // unique to this process, because browsers share cookies between the ports of a host
	current    atomic.Pointer[tokenState]
}

// tokenState is the state that belongs to one admin token.
type tokenState struct {
	sessionStore

	tokenHash [sha256.Size]byte
	hasToken  func(*http.Request) bool
}

// NewAuthenticator returns an Authenticator for the content of AdminTokenFile.
func NewAuthenticator(file []byte) (*Authenticator, error) {
	o := &Authenticator{cookieName: "orthanc-oauth-" + rand.Text()[:8]}
	return o, o.Load(file)
}

// Load switches to the token in the new content of AdminTokenFile. Nothing changes if the content
// is invalid or the token is the same.
func (a *Authenticator) Load(file []byte) error {
	hasToken, err := httpauth.Bearer(file)
	if err != nil {
		return err
	}
	tokenHash := sha256.Sum256(bytes.TrimSpace(file))
	if current := a.current.Load(); current == nil || current.tokenHash != tokenHash {
		a.current.Store(&tokenState{tokenHash: tokenHash, hasToken: hasToken})
	}
	return nil
}

// isAuthenticated reports whether a request carries the admin token or a session cookie.
func (a *Authenticator) isAuthenticated(r *http.Request) bool {
	return a.current.Load().hasToken(r) || a.inSession(r)
}

// inSession reports whether a request carries the cookie of a valid session.
func (a *Authenticator) inSession(r *http.Request) bool {
	current := a.current.Load()
	return slices.ContainsFunc(r.CookiesNamed(a.cookieName), func(c *http.Cookie) bool { return current.hasSession(c.Value) })
}

// newLoginCode returns the code for a login link if the request carries the admin token. A session
// is not enough, so it cannot be used to create another session.
func (a *Authenticator) newLoginCode(r *http.Request) (code string, ok bool) {
	current := a.current.Load()
	if !current.hasToken(r) {
		return "", false
	}
	return current.newLink(), true
}

// logIn redeems the login code in the request's URL and sets the session cookie.
func (a *Authenticator) logIn(w http.ResponseWriter, r *http.Request) bool {
	session, ok := a.current.Load().redeemLink(r.URL.Query().Get("code"))
	if ok {
		a.setCookie(w, r, session, sessionLifetime)
	}
	return ok
}

// logOut ends a browser's session and deletes its cookie.
func (a *Authenticator) logOut(w http.ResponseWriter, r *http.Request) {
	for _, c := range r.CookiesNamed(a.cookieName) {
		a.current.Load().endSession(c.Value)
	}
	a.setCookie(w, r, "", -time.Second)
}

func (a *Authenticator) setCookie(w http.ResponseWriter, r *http.Request, session string, lifetime time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: a.cookieName, Value: session, Path: "/", MaxAge: int(lifetime / time.Second), HttpOnly: true, Secure: httpauth.IsSecure(r),
		SameSite: http.SameSiteLaxMode, // Links from other sites may open the page; crossSiteReason stops their other requests.
	})
}
