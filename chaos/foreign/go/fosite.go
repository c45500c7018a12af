package main

import (
	"encoding/json"
	"net/http"

	"github.com/go-jose/go-jose/v3"
	"github.com/ory/fosite"
	"github.com/ory/fosite/compose"
	"github.com/ory/fosite/storage"
	"golang.org/x/crypto/bcrypt"
)

// newFosite returns a provider built on ory/fosite, the library behind Ory Hydra.
func newFosite(s programSettings) (http.Handler, error) {
	store := storage.NewMemoryStore()
	for id, secret := range s.Clients {
		hash, err := bcrypt.GenerateFromPassword([]byte(secret), bcrypt.MinCost)
		if err != nil {
			return nil, err
		}
		store.Clients[id] = &fosite.DefaultClient{
			ID: id, Secret: hash, GrantTypes: []string{"client_credentials"}, Scopes: []string{s.Scope}, Audience: []string{s.Audience},
		}
	}
	for id, raw := range s.Keys {
		var key jose.JSONWebKey
		if err := json.Unmarshal(raw, &key); err != nil {
			return nil, err
		}
		store.Clients[id] = &fosite.DefaultOpenIDConnectClient{
			DefaultClient:           &fosite.DefaultClient{ID: id, GrantTypes: []string{"client_credentials"}, Scopes: []string{s.Scope}},
			JSONWebKeys:             &jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key}},
			TokenEndpointAuthMethod: "private_key_jwt", TokenEndpointAuthSigningAlgorithm: key.Algorithm,
		}
	}
	config := &fosite.Config{
		AccessTokenLifespan: s.lifetime(), GlobalSecret: []byte("thirty-two bytes for tokens only"), TokenURL: s.issuer() + "/token",
	}
	provider := compose.Compose(config, store, compose.NewOAuth2HMACStrategy(config),
		compose.OAuth2ClientCredentialsGrantFactory, compose.OAuth2TokenIntrospectionFactory)

	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", func(w http.ResponseWriter, r *http.Request) {
		ctx := r.Context()
		request, err := provider.NewAccessRequest(ctx, r, &fosite.DefaultSession{})
		if err != nil {
			provider.WriteAccessError(ctx, w, request, err)
			return
		}
		for _, scope := range request.GetRequestedScopes() {
			request.GrantScope(scope) // NewAccessRequest has checked that the client may have it
		}
		response, err := provider.NewAccessResponse(ctx, request)
		if err != nil {
			provider.WriteAccessError(ctx, w, request, err)
			return
		}
		provider.WriteAccessResponse(ctx, w, request, response)
	})
	mux.HandleFunc("POST /introspect", func(w http.ResponseWriter, r *http.Request) {
		response, err := provider.NewIntrospectionRequest(r.Context(), r, &fosite.DefaultSession{})
		if err != nil {
			provider.WriteIntrospectionError(r.Context(), w, err)
			return
		}
		provider.WriteIntrospectionResponse(r.Context(), w, response)
	})
	return mux, nil
}
