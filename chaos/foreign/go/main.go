// Command go runs a third-party identity provider or guard that is written in Go, on loopback, for
// the tests in the parent folder ("make chaos SUITE=foreign"). It is a separate module, so that the
// product does not depend on these libraries.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"time"
)

// programSettings are passed by the tests as JSON in the variable FOREIGN.
type programSettings struct {
	Port    int
	Clients map[string]string // secrets by id
	// Keys are the public keys (JWK) of clients that sign assertions, by id.
	Keys     map[string]json.RawMessage
	Scope    string // the only valid scope
	Audience string // the only valid audience, if the provider supports audiences
	Life     int    // token lifetime in seconds

	Issuer, Target string // for a guard: the URLs of its provider and of the server behind it
}

func (s programSettings) lifetime() time.Duration { return time.Duration(s.Life) * time.Second }

func (s programSettings) issuer() string { return "http://127.0.0.1:" + strconv.Itoa(s.Port) }

func main() {
	fmt.Fprintln(os.Stderr, run())
	os.Exit(1)
}

func run() error {
	if len(os.Args) != 2 {
		return fmt.Errorf("usage: %s fosite|zitadel|go-oauth2|guard", os.Args[0])
	}
	var s programSettings
	if err := json.Unmarshal([]byte(os.Getenv("FOREIGN")), &s); err != nil {
		return fmt.Errorf("FOREIGN: %w", err)
	}
	constructors := map[string]func(programSettings) (http.Handler, error){
		"fosite": newFosite, "zitadel": newZitadel, "go-oauth2": newGoOAuth2, "guard": newGuard,
	}
	newHandler := constructors[os.Args[1]]
	if newHandler == nil {
		return fmt.Errorf("no program %q", os.Args[1])
	}
	handler, err := newHandler(s)
	return cmp.Or(err, http.ListenAndServe("127.0.0.1:"+strconv.Itoa(s.Port), handler))
}
