package idptest

import (
	"crypto/tls"
	"net/http"
	"sync/atomic"
)

// Endpoint is a provider's listener that can go down or present an expired certificate, and later
// recover.
type Endpoint struct {
	*Server
	expired atomic.Bool
}

// ListenEndpoint serves handler on addr. It uses the TLS configuration in valid at first, and the
// one in expired after Expire(true). If valid is nil, it serves plain HTTP.
func ListenEndpoint(handler http.Handler, addr string, valid, expired *tls.Config) (*Endpoint, error) {
	e := &Endpoint{}
	opts := ServerOptions{Addr: addr}
	if valid != nil {
		opts.TLS = valid.Clone()
		opts.TLS.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
			if e.expired.Load() {
				return expired, nil
			}
			return nil, nil // nil keeps the valid configuration
		}
	}
	var err error
	e.Server, err = Listen(handler, opts)
	return e, err
}

// Expire switches to the expired certificate, or back. It closes all connections, because an
// established connection would not notice the change.
func (e *Endpoint) Expire(expired bool) error {
	e.expired.Store(expired)
	e.Down()
	return e.Up()
}
