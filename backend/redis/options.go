package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/secret"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// Modes of a deployment.
const (
	ModeSingle   = "single"
	ModeSentinel = "sentinel"
	ModeCluster  = "cluster"
)

const (
	// defaultTimeout bounds each step of an operation, and an operation as a
	// whole: without it a hung Redis costs 6 s a GET (protocol.md, Redis).
	defaultTimeout = 250 * time.Millisecond
	// maxIdle is how long a connection is kept that nobody uses: for the operations of
	// one acquisition, and for the next complaint. The subscription's is used every
	// pingInterval. Managed services and firewalls cut idle ones silently after 4 min and more.
	maxIdle = time.Minute
	// credentialConnLifetime is how long a connection lives that cannot authenticate
	// again: what a cloud issues is renewed five minutes or more before its end.
	credentialConnLifetime = 4 * time.Minute
)

// Secret is a password. It shows itself as "[redacted]" in fmt, slog and JSON, and
// only Reveal returns the text.
type Secret = secret.Text

// NewSecret wraps text.
func NewSecret(text string) Secret { return secret.New(text) }

// Options say how Redis is reached.
type Options struct {
	Mode     string   // single (default), sentinel, cluster
	Addrs    []string // host:port, or the path of a socket; of Sentinels, or of some cluster nodes; default localhost:6379
	DB       int
	Username string
	Password Secret
	// Credentials, when set, takes the place of Username and Password.
	Credentials      Credentials
	CredentialsEvery time.Duration // how often it is asked again; default 10 s

	TLS *TLS // nil: none is spoken

	MasterName       string
	SentinelUsername string
	SentinelPassword Secret

	DialTimeout, ReadTimeout time.Duration // default 250 ms each

	// Dial replaces the way to a server; nil is the network. TLS is spoken over
	// what it returns.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	idleTimeout time.Duration // default maxIdle
}

// TLS says how it is spoken. Its files are PEM, and read again at every new connection.
type TLS struct {
	CAFile            string // empty: what the system trusts
	CertFile, KeyFile string
	ServerName        string // for services that answer with IP addresses

	// SystemCAs holds what the system trusts now. If it is nil, or holds nothing, that is what
	// crypto/x509 has read when it was first needed.
	SystemCAs *atomic.Pointer[x509.CertPool]
}

// withDefaults returns o with every default filled in, or why it cannot work.
func (o Options) withDefaults() (Options, error) {
	if len(o.Addrs) == 0 {
		o.Addrs = []string{"localhost:6379"}
	}
	o.Mode = cmp.Or(o.Mode, ModeSingle)
	o.DialTimeout = cmp.Or(o.DialTimeout, defaultTimeout)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, defaultTimeout)
	o.idleTimeout = cmp.Or(o.idleTimeout, maxIdle)
	switch {
	case !slices.Contains([]string{ModeSingle, ModeSentinel, ModeCluster}, o.Mode):
		return o, fmt.Errorf("redis mode %q: want single, sentinel or cluster", o.Mode)
	case o.Mode == ModeSingle && len(o.Addrs) != 1:
		return o, fmt.Errorf("redis mode single: %d addresses, want 1", len(o.Addrs))
	case o.Mode == ModeSentinel && o.MasterName == "":
		return o, errors.New("redis mode sentinel: the name of the master is missing")
	case o.Mode == ModeCluster && o.DB != 0:
		return o, fmt.Errorf("redis mode cluster: database %d, a cluster has only 0", o.DB)
	case o.TLS != nil && (o.TLS.CertFile == "") != (o.TLS.KeyFile == ""):
		return o, errors.New("redis client certificate: certificate and key file go together")
	case o.Dial == nil && slices.ContainsFunc(o.Addrs, isInvalidAddr):
		return o, errors.New("redis address: want host:port, or the path of a socket") // a URL could hold a password
	}
	return o, nil
}

// isInvalidAddr reports whether an address can never be dialled, which would look like a
// Redis that is down. The library takes an empty one for the default.
func isInvalidAddr(addr string) bool {
	if addr == "" || strings.HasPrefix(addr, "/") {
		return false
	}
	_, _, err := net.SplitHostPort(addr)
	return err != nil || strings.Contains(addr, "/")
}

// newClient returns a client of the deployment that o, resolved, is about, and what keeps
// it authenticated where credentials can change; nothing is dialled yet.
func (o Options) newClient(log *slog.Logger) (goredis.UniversalClient, *credentialRefresher) {
	u := o.universalOptions()
	if o.TLS != nil {
		// Options.dial speaks TLS, so the library never uses these settings. It only needs to
		// see that there are some: otherwise it picks the plain port of a cluster node.
		u.TLSConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	var k *credentialRefresher
	switch {
	case o.Credentials == nil:
	case o.Mode == ModeSentinel:
		// The library's failover client panics on a streaming provider (9.23), so
		// connections are replaced in time instead.
		u.CredentialsProviderContext = o.Credentials
		u.ConnMaxLifetime = credentialConnLifetime
	default:
		k = newCredentialRefresher(o, log)
		u.StreamingCredentialsProvider = k
	}
	switch o.Mode {
	case ModeSentinel:
		return goredis.NewFailoverClient(u.Failover()), k
	case ModeCluster:
		return goredis.NewClusterClient(u.Cluster()), k
	default:
		return goredis.NewClient(u.Simple()), k
	}
}

// universalOptions is the one table from our options to the library's.
func (o Options) universalOptions() *goredis.UniversalOptions {
	return &goredis.UniversalOptions{
		Addrs:            o.Addrs,
		DB:               o.DB,
		Username:         o.Username,
		Password:         o.Password.Reveal(),
		MasterName:       o.MasterName,
		SentinelUsername: o.SentinelUsername,
		SentinelPassword: o.SentinelPassword.Reveal(),
		Dialer:           o.dial,

		// What restricted ACL users may not send: HELLO 3, CLIENT SETINFO,
		// CLIENT MAINT_NOTIFICATIONS.
		Protocol:                 2,
		DisableIdentity:          true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},

		DialTimeout:           o.DialTimeout,
		ReadTimeout:           o.ReadTimeout,
		WriteTimeout:          o.ReadTimeout,
		PoolTimeout:           o.ReadTimeout * 2 / 5, // waited for twice, and over before the operation, to be told from a hung server
		ContextTimeoutEnabled: true,
		ConnMaxIdleTime:       o.idleTimeout,
		DialerRetries:         1,
		// One retry, at once: a kept connection that the server has closed since
		// is found out only by using it. The operation's timeout bounds both.
		MaxRetries:      1,
		MinRetryBackoff: -1,
		MaxRetryBackoff: -1,
	}
}

// dial connects, and speaks TLS with files as they are now: private CA bundles
// and client certificates rotate while we run.
func (o Options) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, o.DialTimeout)
	defer cancel()
	if strings.HasPrefix(addr, "/") {
		network = "unix"
	}
	conn, err := o.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	conn = withIdleTimeout(conn, o.idleTimeout+o.idleTimeout/8) // the library has given it up by then
	if o.TLS == nil {
		return conn, nil
	}
	cfg, err := o.TLS.clientConfig(addr)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	secure := tls.Client(conn, cfg)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("tls to redis at %s: %w", addr, err), conn.Close())
	}
	return secure, nil
}

func (t *TLS) clientConfig(addr string) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: t.ServerName}
	if cfg.ServerName == "" {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, fmt.Errorf("redis address %q: %w", addr, err)
		}
		cfg.ServerName = host
	}
	switch {
	case t.CAFile != "":
		pem, err := os.ReadFile(t.CAFile)
		if err != nil {
			return nil, fmt.Errorf("redis ca file: %w", err)
		}
		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("redis ca file %s holds no certificate", t.CAFile)
		}
	case t.SystemCAs != nil:
		cfg.RootCAs = t.SystemCAs.Load()
	}
	if t.CertFile != "" {
		cert, err := tls.LoadX509KeyPair(t.CertFile, t.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("redis client certificate: %w", err)
		}
		cfg.Certificates = []tls.Certificate{cert}
	}
	return cfg, nil
}
