// Package tokens adds OAuth2 bearer tokens to a program's HTTP requests. It caches the
// token of each server, renews it before it expires, and replaces it if the server rejects
// it. With a shared backend, all processes of a fleet use one token instead of each
// requesting its own.
//
// Most programs need only these:
//
//   - [Open] starts a [Manager] from a [Config] and one [Server] for each service.
//   - [Manager.Ready] waits until the process can share the fleet's tokens.
//   - [Manager.Client] returns an HTTP client that adds a server's token.
//   - [Manager.Close] hands the tokens over to the fleet, and stops the manager.
//   - [Error] says why there is no token.
//
// [Source] is for programs that need the token itself or their own transport, and
// [Source.OAuth2] for libraries that need a TokenSource of golang.org/x/oauth2.
// [provider.FromTokenFunc] lets another library request the tokens, as the Account of a [Server].
// [Manager.SetServer], [Manager.RemoveServer] and [Manager.Replace] change the servers while the
// program runs, and are safe for concurrent use. The rest is mainly for proxies and status reports.
//
// Open one manager, and keep it for as long as the program runs:
//
//	manager, err := tokens.Open(tokens.Config{Backend: backend.NewMemory(nil)}, tokens.Server{
//		Name: "archive",
//		URL:  "https://archive.example.org/dicom-web",
//		Client: provider.Config{
//			TokenEndpoint: "https://login.example.org/token",
//			ClientID:      "radiology",
//			ClientSecret:  provider.NewSecret(os.Getenv("CLIENT_SECRET")),
//		},
//	})
//	if err != nil {
//		return err
//	}
//	defer manager.Close(context.Background())
//
//	resp, err := manager.Client("archive").Get("https://archive.example.org/dicom-web/studies")
//
// To share tokens between processes, use a backend from package backend/gossip or
// backend/redis. The [Manager] owns its backend: it starts it, registers the configured
// servers with it, and closes it.
//
// # Caching and renewal
//
// A [Source] provides the token of one server, which is any HTTP service that requires
// tokens, such as a DICOMweb archive. Reading a cached token costs one atomic load and one
// reading of the monotonic clock. If the token is due for renewal, the caller still gets
// it at once, and one refresh runs in the background. If there is no valid token, the
// caller waits for the backend's flight (singleflight call), in which one node requests a
// token for the whole fleet.
//
// # Rejected tokens
//
// A server rejects a token, usually with a 401; an identity provider refuses a token
// request. Some exported names, such as [Outcome].Refused, say "refused" for a rejection.
//
// After a rejection, the Source requests a newer token. It identifies the rejected token
// by its stamp (version), so a late rejection cannot affect a later token. The rejected
// token stays in use until it is replaced, because other servers may accept it. A cooldown
// limits how often one server can cause a replacement. If a server does not accept a new
// token yet, it is sent the previous token for a few seconds.
//
// # Encryption
//
// Tokens are sealed (encrypted and authenticated) under a key derived from the client
// secret before they reach the backend. Neither the backend nor a process without that
// secret can read or use them.
package tokens
