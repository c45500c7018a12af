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
	cookie string // holds a session. Browsers know no ports, so each process has a name of its own
	pass   atomic.Pointer[pass]
}

// pass is what one admin token lets in.
type pass struct {
	sessions

	token [sha256.Size]byte // its digest
	isOn  func(*http.Request) bool
}

// NewOperators returns those who have the token in the content of AdminTokenFile.
func NewOperators(file []byte) (*Operators, error) {
	o := &Operators{cookie: "orthanc-oauth-" + rand.Text()[:8]}
	return o, o.Load(file)
}

// Load takes the token of a changed file into use. On an error, and where it is the same
// one, nothing changes.
func (o *Operators) Load(file []byte) error {
	isOn, err := httpauth.Bearer(file)
	if err != nil {
		return err
	}
	token := sha256.Sum256(bytes.TrimSpace(file))
	if now := o.pass.Load(); now == nil || now.token != token {
		o.pass.Store(&pass{token: token, isOn: isOn})
	}
	return nil
}

// allow reports whether a request is an operator's.
func (o *Operators) allow(r *http.Request) bool { return o.pass.Load().isOn(r) || o.inSession(r) }

// inSession reports whether a request is of a browser that was let in.
func (o *Operators) inSession(r *http.Request) bool {
	now := o.pass.Load()
	return slices.ContainsFunc(r.CookiesNamed(o.cookie), func(c *http.Cookie) bool { return now.has(c.Value) })
}

// link returns a link for whoever sends the token: a session does not make another one.
func (o *Operators) link(r *http.Request) (code string, ok bool) {
	now := o.pass.Load()
	if !now.isOn(r) {
		return "", false
	}
	return now.newLink(), true
}

// enter lets the browser in that comes with a link.
func (o *Operators) enter(w http.ResponseWriter, r *http.Request) bool {
	session, ok := o.pass.Load().open(r.URL.Query().Get("code"))
	if ok {
		o.setCookie(w, r, session, sessionLife)
	}
	return ok
}

// leave ends a browser's session.
func (o *Operators) leave(w http.ResponseWriter, r *http.Request) {
	for _, c := range r.CookiesNamed(o.cookie) {
		o.pass.Load().end(c.Value)
	}
	o.setCookie(w, r, "", -time.Second)
}

func (o *Operators) setCookie(w http.ResponseWriter, r *http.Request, session string, life time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: o.cookie, Value: session, Path: "/", MaxAge: int(life / time.Second), HttpOnly: true, Secure: httpauth.IsSecure(r),
		SameSite: http.SameSiteLaxMode, // links on other sites open the page; what else those send is refused, see foreign
	})
}
