//go:build unix

package redis_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// Programs that use the same Redis share the tokens that any of them has requested.
func Example() {
	ctx := context.Background()
	server, stop, err := startRedis(ctx)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer stop()
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()
	archive := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Println("the archive gets", r.Header.Get("Authorization"))
	}))
	defer archive.Close()

	shared, err := redis.New(redis.Config{Options: redis.Options{Addrs: []string{server}}})
	if err != nil {
		fmt.Println(err)
		return
	}
	manager, err := tokens.Open(tokens.Config{Backend: shared}, tokens.Server{Name: "archive", URL: archive.URL, Client: provider.Config{
		TokenEndpoint: idp.URL, ClientID: "radiology", ClientSecret: provider.NewSecret("a client secret of more than 20 characters"),
	}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer manager.Close(ctx)
	resp, err := manager.Client("archive").Get(archive.URL) //nolint:noctx // an example
	if err != nil {
		fmt.Println(err)
		return
	}
	_ = resp.Body.Close()
	// Output: the archive gets Bearer secret-token
}

// startRedis starts a redis-server. With -short, or if none is installed, it returns an address on
// which nothing listens. The program then requests its own token, and the output is the same.
func startRedis(ctx context.Context) (addr string, stop func(), err error) {
	tools := proctest.FindTools()
	if testing.Short() || tools.Redis == "" {
		return "127.0.0.1:1", func() {}, nil
	}
	f, err := proctest.New(ctx, proctest.Options{})
	if err != nil {
		return "", nil, err
	}
	server, err := f.StartRedis(ctx, tools, "redis")
	if err != nil {
		f.Close()
		return "", nil, err
	}
	return server.Addr(), f.Close, nil
}
