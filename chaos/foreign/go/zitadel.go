package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/zitadel/oidc/v3/example/server/storage"
	"github.com/zitadel/oidc/v3/pkg/client/rs"
	"github.com/zitadel/oidc/v3/pkg/oidc"
	"github.com/zitadel/oidc/v3/pkg/op"
)

// zitadelStore is the storage from the example of zitadel/oidc, with the clients of the test.
type zitadelStore struct {
	*storage.Storage
	s programSettings
}

// newZitadel returns a provider built on zitadel/oidc.
func newZitadel(s programSettings) (http.Handler, error) {
	store := zitadelStore{Storage: storage.NewStorage(storage.NewUserStore(s.issuer())), s: s}
	return op.NewProvider(&op.Config{AuthMethodPost: true}, store, op.StaticIssuer(s.issuer()), op.WithAllowInsecure())
}

// AuthorizeClientIDSecret implements op.Storage, for introspection.
func (z zitadelStore) AuthorizeClientIDSecret(_ context.Context, id, secret string) error {
	if want, known := z.s.Clients[id]; !known || secret != want {
		return errors.New("wrong client or secret")
	}
	return nil
}

// GetKeyByIDAndClientID implements op.Storage, for introspection with a client assertion. The
// library does not accept assertions for the client credentials grant.
func (z zitadelStore) GetKeyByIDAndClientID(_ context.Context, _, client string) (*jose.JSONWebKey, error) {
	var key jose.JSONWebKey
	return &key, json.Unmarshal(z.s.Keys[client], &key)
}

// ClientCredentials implements op.ClientCredentialsStorage.
func (z zitadelStore) ClientCredentials(ctx context.Context, id, secret string) (op.Client, error) {
	if err := z.AuthorizeClientIDSecret(ctx, id, secret); err != nil {
		return nil, err
	}
	return z.Storage.ClientCredentials(ctx, "sid1", "verysecret") // the example's service user
}

// ClientCredentialsTokenRequest implements op.ClientCredentialsStorage.
func (z zitadelStore) ClientCredentialsTokenRequest(_ context.Context, id string, scopes []string) (op.TokenRequest, error) {
	if !slices.Equal(scopes, []string{z.s.Scope}) {
		return nil, oidc.ErrInvalidScope().WithDescription("this client may have %q only", z.s.Scope)
	}
	return &oidc.JWTTokenRequest{Subject: id, Audience: []string{guardClient}, Scopes: scopes}, nil
}

// CreateAccessToken implements op.Storage.
func (z zitadelStore) CreateAccessToken(ctx context.Context, r op.TokenRequest) (string, time.Time, error) {
	id, _, err := z.Storage.CreateAccessToken(ctx, r)
	return id, time.Now().Add(z.s.lifetime()), err
}

// SetIntrospectionFromToken implements op.Storage. The example's storage looks the subject up among
// its own users, so the subject is replaced by one of these users.
func (z zitadelStore) SetIntrospectionFromToken(ctx context.Context, response *oidc.IntrospectionResponse, token, _, client string) error {
	return z.Storage.SetIntrospectionFromToken(ctx, response, token, "id1", client)
}

// guardClient is the client as which resource servers introspect tokens.
const guardClient = "guard"

// newGuard returns a resource server built on zitadel/oidc: a reverse proxy that introspects each
// token at the provider.
func newGuard(s programSettings) (http.Handler, error) {
	introspector, err := rs.NewResourceServerClientCredentials(context.Background(), s.Issuer, guardClient, s.Clients[guardClient])
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(s.Target)
	if err != nil {
		return nil, err
	}
	next := httputil.NewSingleHostReverseProxy(target)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token := strings.TrimPrefix(r.Header.Get("Authorization"), oidc.PrefixBearer)
		response, err := rs.Introspect[*oidc.IntrospectionResponse](r.Context(), introspector, token)
		if err != nil || !response.Active {
			http.Error(w, "the token is not active", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	}), nil
}
