package node

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// smartProvider accepts one form of assertion, and records the forms that it receives.
type smartProvider struct {
	accepts   atomic.Value // The form, as a string.
	errorCode string
	mu        sync.Mutex
	forms     []string
}

func (p *smartProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if r.Method == http.MethodGet {
		algorithms := `"RS256", "RS384"`
		if strings.HasPrefix(r.URL.Path, "/strict/") {
			algorithms = `"RS384"`
		}
		fmt.Fprintf(w, `{"token_endpoint": "http://%s/token", "token_endpoint_auth_signing_alg_values_supported": [%s]}`, r.Host, algorithms)
		return
	}
	encoded, _, _ := strings.Cut(r.PostFormValue("client_assertion"), ".")
	var header struct{ Alg, Kid string }
	json.NewDecoder(base64.NewDecoder(base64.RawURLEncoding, strings.NewReader(encoded))).Decode(&header)
	form := header.Alg
	if header.Kid != "" {
		form += " with kid"
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.forms = append(p.forms, form); form != p.accepts.Load() {
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprintf(w, `{"error": %q}`, p.errorCode)
		return
	}
	io.WriteString(w, `{"access_token": "token", "token_type": "Bearer", "expires_in": 300}`)
}

func (p *smartProvider) takeForms() (forms []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	forms, p.forms = p.forms, nil
	return forms
}

func TestAssertionFallback_SMARTClientTriesBothForms(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	file := secretFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	const current, older = "RS384 with kid", "RS256"
	type fetch struct {
		accepted string
		sent     []string
	}
	for name, c := range map[string]struct {
		keys    map[string]any
		refusal string
		fetches []fetch
	}{
		"the current form works": {nil, "invalid_client", []fetch{{current, []string{current}}, {current, []string{current}}}},
		"the form that works is remembered": {nil, "invalid_client", []fetch{
			{older, []string{current, older}}, {older, []string{older}}, {current, []string{older, current}}, {current, []string{current}},
		}},
		"neither form works":      {nil, "invalid_client", []fetch{{"", []string{current, older}}, {"", []string{current, older}}}},
		"another refusal":         {nil, "unauthorized_client", []fetch{{older, []string{current}}}},
		"with KeyId":              {map[string]any{"KeyId": "theirs"}, "invalid_client", []fetch{{older, []string{"RS256 with kid"}}}},
		"only RS384 is published": {map[string]any{"FhirBase": "/strict"}, "invalid_client", []fetch{{"RS384", []string{current, "RS384"}}}},
		"with Algorithm":          {map[string]any{"Algorithm": "RS384"}, "invalid_client", []fetch{{"RS384", []string{current, "RS384"}}}},
	} {
		t.Run(name, func(t *testing.T) {
			provider := &smartProvider{errorCode: c.refusal}
			providerURL := startServer(t, provider)
			server := map[string]any{"Url": providerURL, "FhirBase": "/r4", "ClientId": clientID, "PrivateKeyFile": file}
			maps.Copy(server, c.keys)
			server["FhirBase"] = fmt.Sprint(providerURL, server["FhirBase"])
			n, _ := startNode(t, map[string]any{"CacheBackend": "memory", "Servers": map[string]any{"pacs": server}})
			for i, f := range c.fetches {
				provider.accepts.Store(f.accepted)
				granted, err := n.currentState().servers[0].account.Fetch(t.Context())
				works := slices.Contains(f.sent, f.accepted)
				if sent := provider.takeForms(); !slices.Equal(sent, f.sent) || (err == nil) != works || works && granted.Requests != len(sent) {
					t.Errorf("fetch %d sent %q, want %q; counted %d, error: %v", i, sent, f.sent, granted.Requests, err)
				}
			}
		})
	}
}
