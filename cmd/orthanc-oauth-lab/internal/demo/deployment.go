package demo

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strconv"
	"sync/atomic"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// The values of CacheBackend.
const (
	gossipBackend = "gossip"
	redisBackend  = "redis"
	memoryBackend = "memory"
)

// archive is the name that every instance gives to the remote server.
const archive = "archive"

// deployment starts the demo's processes: either real Orthancs with the plugin, or sidecars.
type deployment interface {
	// instanceKind returns what the output calls an instance, such as "sidecar".
	instanceKind() string
	// instanceNames returns the names of all instances, including the one that joins later.
	instanceNames() []string
	// startArchive starts the DICOMweb server and returns the configuration with which a gate
	// reaches it.
	startArchive(ctx context.Context) (idptest.GateConfig, error)
	// start starts an instance with an OAuth section.
	start(ctx context.Context, name string, section map[string]any) (instance, error)
	// studies returns the studies to send, at least one for each instance.
	studies() []proctest.Study
}

// instance is a running plugin or sidecar that can send, retrieve and query studies.
type instance interface {
	pid() int
	kill() // sends SIGKILL and waits for the process to exit
	admin() proctest.Client
	// ready returns an error until requests can be sent.
	ready(ctx context.Context) error
	send(ctx context.Context, study proctest.Study) error
	// retrieve fetches a study and returns how many of its DICOM instances arrived.
	retrieve(ctx context.Context, study proctest.Study) (int, error)
	// query returns how many studies with this UID the archive has.
	query(ctx context.Context, study proctest.Study) (int, error)
}

// fleetMember is an instance together with the state that the demo keeps about it.
type fleetMember struct {
	instance
	name         string
	study        proctest.Study
	sends        atomic.Int64
	lastCounters tokenCounters // from the last readCounters; still needed after the instance is killed
	killed       bool
}

// sendStudy sends the member's study and counts the send.
func (m *fleetMember) sendStudy(ctx context.Context) error {
	if err := m.send(ctx, m.study); err != nil {
		return fmt.Errorf("%s sends: %w", m.name, err)
	}
	m.sends.Add(1)
	return nil
}

// sharedSettings holds the values from which every instance's OAuth section is built.
type sharedSettings struct {
	backend                   string
	tokenEndpoint, archiveURL string
	client                    idptest.Client
	secretFile                string
	gossipSecret              string
	ports                     map[string]int
	redis                     *proctest.Redis
}

// oauthSection returns the OAuth section of an instance. It is all the configuration that an
// operator has to write.
func (s sharedSettings) oauthSection(name string) map[string]any {
	section := map[string]any{
		"CacheBackend": s.backend,
		"Servers": map[string]any{archive: map[string]any{
			"Url":              s.archiveURL,
			"TokenEndpoint":    s.tokenEndpoint,
			"ClientId":         s.client.ID,
			"ClientSecretFile": s.secretFile,
			"Scope":            "dicom",
		}},
	}
	switch s.backend {
	case gossipBackend:
		section["Gossip"] = s.gossipSection(name)
	case redisBackend:
		section["Redis"] = map[string]any{"Host": s.redis.Host, "Port": s.redis.Port}
	}
	return section
}

func (s sharedSettings) gossipSection(name string) map[string]any {
	peers := make([]string, 0, len(s.ports))
	for _, port := range s.ports {
		peers = append(peers, "127.0.0.1:"+strconv.Itoa(port))
	}
	return map[string]any{
		"Name":      name,
		"BindAddr":  "127.0.0.1",
		"BindPort":  s.ports[name],
		"Peers":     peers, // every instance has the same list, which includes the instance itself
		"SecretKey": s.gossipSecret,
	}
}

// newSecret returns 32 random bytes in base64, as keygen does.
func newSecret() string {
	var b [32]byte
	rand.Read(b[:])
	return base64.StdEncoding.EncodeToString(b[:])
}

// newPassword returns a random password for one run of the demo.
func newPassword() string {
	var b [12]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
