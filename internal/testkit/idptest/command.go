package idptest

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

// Ready holds the URLs that Command prints, as one line of JSON, once all servers are listening.
type Ready struct {
	Token   string `json:"token"`           // the token endpoint
	Control string `json:"control"`         // base URL of the control routes
	Gate    string `json:"gate"`            // base URL of the gate
	Other   string `json:"other,omitempty"` // base URL of the second gate
	Open    string `json:"open,omitempty"`  // base URL at which the archive is reachable without a token
}

// commandFlags holds the flags of Command.
type commandFlags struct {
	idp, gate, control string
	open, other        string
	upstream           string
	clients            []Client
	lifetime           time.Duration
	jwt, tls, expired  bool
	single             bool
	caFile, caKeyFile  string
	hosts              string
	probe              string
	discard            bool
}

// Command runs a provider and a bearer gate until ctx ends. It also runs a Target, unless -upstream
// names a DICOMweb server. It prints Ready to stdout.
func Command(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	flags, err := parseFlags(args, stderr)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	if flags.probe != "" {
		return probeURL(ctx, flags.probe)
	}
	world, err := flags.newWorld()
	if err != nil {
		return err
	}
	ready, stop, err := world.startServers(flags)
	if err != nil {
		return err
	}
	defer stop()
	if err := json.NewEncoder(stdout).Encode(ready); err != nil {
		return fmt.Errorf("print addresses: %w", err)
	}
	<-ctx.Done()
	return nil
}

func parseFlags(args []string, stderr io.Writer) (commandFlags, error) {
	var flags commandFlags
	f := flag.NewFlagSet("idp", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&flags.idp, "listen", "127.0.0.1:0", "address of the token endpoint")
	f.StringVar(&flags.gate, "gate", "127.0.0.1:0", "address of the bearer gate")
	f.StringVar(&flags.other, "other", "", "address of another server's gate for the same tokens, with a script of its own; empty: none")
	f.StringVar(&flags.open, "open", "", "address at which the archive accepts requests without a token, for comparison; empty: none")
	f.StringVar(&flags.control, "control", "127.0.0.1:0", "address of the control route; keep it on loopback")
	f.StringVar(&flags.upstream, "upstream", "", "DICOMweb server behind the gate, user information included; empty: a small one of its own")
	f.DurationVar(&flags.lifetime, "lifetime", time.Hour, "how long a token lives")
	f.BoolVar(&flags.single, "single", false, "revoke a client's earlier tokens when it gets a new one")
	f.BoolVar(&flags.jwt, "jwt", false, "issue tokens that look like JWTs")
	f.BoolVar(&flags.tls, "tls", false, "serve the token endpoint over TLS with a certificate of its own authority")
	f.BoolVar(&flags.expired, "expired", false, "with -tls: a certificate that has expired")
	f.StringVar(&flags.caFile, "ca-file", "", "with -tls: where to write the authority's certificate")
	f.StringVar(&flags.caKeyFile, "ca-key-file", "", "with -ca-file: keep the authority's key here, and go on with the authority that both files hold")
	f.StringVar(&flags.hosts, "hosts", "", "with -tls: names of the certificate, with commas between them; empty: loopback")
	f.StringVar(&flags.probe, "probe", "", "only get this URL, and fail unless that succeeds: a health check for images without a shell")
	f.BoolVar(&flags.discard, "discard", false, "confirm uploads without storing their images")
	f.Func("client", "id:secret of a client; may be given several times (default demo:demo-secret)", func(v string) error {
		id, secret, ok := strings.Cut(v, ":")
		if !ok || id == "" || secret == "" {
			return errors.New("want id:secret")
		}
		flags.clients = append(flags.clients, Client{ID: id, Secrets: []string{secret}})
		return nil
	})
	f.Func("client-file", "id:file of a client whose secret stands in a file", func(v string) error {
		id, file, ok := strings.Cut(v, ":")
		if !ok || id == "" {
			return errors.New("want id:file")
		}
		raw, err := os.ReadFile(file)
		flags.clients = append(flags.clients, Client{ID: id, Secrets: []string{strings.TrimSpace(string(raw))}})
		return err
	})
	if err := f.Parse(args); err != nil {
		return flags, err
	}
	if len(flags.clients) == 0 {
		flags.clients = []Client{{ID: "demo", Secrets: []string{"demo-secret"}}}
	}
	return flags, nil
}

func (f commandFlags) newWorld() (World, error) {
	w := World{Marks: &Marks{}, IdP: New(Options{Clients: f.clients, Lifetime: f.lifetime, JWT: f.jwt})}
	gate := GateConfig{State: w.IdP.State}
	if f.upstream == "" {
		w.Target = NewTarget(TargetConfig{Discard: f.discard})
		gate.Handler = w.Target
	} else {
		u, err := url.Parse(f.upstream)
		if err != nil || u.Host == "" {
			return w, errors.New("-upstream is not a valid URL") // the URL is not shown, because it may hold a password
		}
		gate.Upstream = u
	}
	w.Gate = NewGate(gate)
	if f.other != "" {
		w.Other = NewGate(gate)
	}
	w.IdP.SetSingleToken(f.single)
	return w, nil
}

// tlsConfigs returns TLS configurations with a valid and an expired certificate. Both are nil
// without -tls.
func (f commandFlags) tlsConfigs() (valid, expired *tls.Config, err error) {
	if !f.tls {
		return nil, nil, nil
	}
	ca, err := f.loadOrCreateCA()
	if err != nil {
		return nil, nil, err
	}
	var hosts []string
	if f.hosts != "" {
		hosts = strings.Split(f.hosts, ",")
	}
	if valid, err = ca.Server(hosts...); err != nil {
		return nil, nil, err
	}
	expired, err = ca.ExpiredServer(hosts...)
	return valid, expired, err
}

// loadOrCreateCA returns the authority in the configured files. If they do not exist, it creates an
// authority and writes them.
func (f commandFlags) loadOrCreateCA() (*CA, error) {
	if f.caKeyFile != "" {
		if ca, err := LoadCA(f.caFile, f.caKeyFile); err == nil || !errors.Is(err, os.ErrNotExist) {
			return ca, err
		}
	}
	ca, err := NewCA()
	if err == nil && f.caKeyFile != "" {
		err = os.WriteFile(f.caKeyFile, ca.keyPEM(), 0o600)
	}
	if err == nil && f.caFile != "" {
		err = os.WriteFile(f.caFile, ca.PEM(), 0o644) //nolint:gosec // a public certificate
	}
	if err != nil {
		return nil, fmt.Errorf("make authority: %w", err)
	}
	return ca, nil
}

// probeURL returns an error unless a GET of url succeeds with a JSON body.
func probeURL(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var body json.RawMessage
	return callJSON(ctx, http.DefaultClient, url, "", "", &body)
}

// startServers starts all servers. The function stop closes them.
func (w World) startServers(flags commandFlags) (ready Ready, stop func(), err error) {
	valid, expired, err := flags.tlsConfigs()
	if err != nil {
		return Ready{}, nil, err
	}
	if w.Endpoint, err = ListenEndpoint(w.IdP, flags.idp, valid, expired); err != nil {
		return Ready{}, nil, err
	}
	open := []*Server{w.Endpoint.Server}
	stop = func() {
		for _, server := range open {
			server.Close()
		}
		w.Gate.Close()
		if w.Other != nil {
			w.Other.Close()
		}
	}
	add := func(h http.Handler, addr string) string {
		if err != nil {
			return ""
		}
		var server *Server
		if server, err = Listen(h, ServerOptions{Addr: addr}); err != nil {
			return ""
		}
		open = append(open, server)
		return server.URL
	}
	if flags.expired {
		err = w.Endpoint.Expire(true)
	}
	ready.Token = w.Endpoint.URL + "/token"
	ready.Gate = add(w.Marks.Watch(w.Gate), flags.gate)
	if w.Other != nil {
		ready.Other = add(w.Marks.Watch(w.Other), flags.other)
	}
	if flags.open != "" {
		ready.Open = add(w.Marks.Watch(w.Gate.next), flags.open)
	}
	ready.Control = add(w.Control(), flags.control)
	if err != nil {
		stop()
		return Ready{}, nil, err
	}
	return ready, stop, nil
}
