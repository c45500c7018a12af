package main

import (
	"encoding/json"
	"net/http"

	"github.com/go-oauth2/oauth2/v4"
	"github.com/go-oauth2/oauth2/v4/manage"
	"github.com/go-oauth2/oauth2/v4/models"
	"github.com/go-oauth2/oauth2/v4/server"
	"github.com/go-oauth2/oauth2/v4/store"
)

// newGoOAuth2 returns a provider built on go-oauth2/oauth2, set up as in that library's example.
func newGoOAuth2(s programSettings) (http.Handler, error) {
	clients := store.NewClientStore()
	for id, secret := range s.Clients {
		if err := clients.Set(id, &models.Client{ID: id, Secret: secret}); err != nil {
			return nil, err
		}
	}
	manager := manage.NewDefaultManager()
	manager.MustTokenStorage(store.NewMemoryTokenStore())
	manager.MapClientStorage(clients)
	manager.SetClientTokenCfg(&manage.Config{AccessTokenExp: s.lifetime()})
	provider := server.NewDefaultServer(manager)
	provider.SetClientScopeHandler(func(r *oauth2.TokenGenerateRequest) (bool, error) { return r.Scope == s.Scope, nil })

	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", func(w http.ResponseWriter, r *http.Request) {
		if err := provider.HandleTokenRequest(w, r); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	mux.HandleFunc("POST /introspect", func(w http.ResponseWriter, r *http.Request) {
		_, err := manager.LoadAccessToken(r.Context(), r.FormValue("token"))
		_ = json.NewEncoder(w).Encode(map[string]bool{"active": err == nil})
	})
	return mux, nil
}
