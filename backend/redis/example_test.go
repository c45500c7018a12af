package redis_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// Programs that use the same Redis share the tokens that any of them has requested. Run this one
// next to a redis-server. If Redis is down, the program requests its own token.
func Example() {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("the identity provider gets a request")
		fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()
	archive := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Println("the archive gets", r.Header.Get("Authorization"))
	}))
	defer archive.Close()

	shared, err := redis.New(redis.Config{Options: redis.Options{Addrs: []string{"127.0.0.1:6379"}}})
	if err != nil {
		log.Fatal(err)
	}
	manager, err := tokens.Open(tokens.Config{Backend: shared}, tokens.Server{
		Name: "archive",
		URL:  archive.URL,
		Client: provider.Config{
			TokenEndpoint: idp.URL,
			ClientID:      "radiology",
			ClientSecret:  provider.NewSecret("a client secret of more than 20 characters"),
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer manager.Close(context.Background())

	resp, err := manager.Client("archive").Get(archive.URL)
	if err != nil {
		log.Fatal(err)
	}
	resp.Body.Close()
}
