package demo

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// playgroundPorts holds the ports of the playground. They are fixed, because its orthanc.json names them.
type playgroundPorts struct {
	control, provider, archive int
	http, gossip               [initialInstances]int
	dicomweb                   [initialInstances]int // Only sidecars use them.
}

func defaultPlaygroundPorts() playgroundPorts {
	return playgroundPorts{
		control: 8050, provider: 8058, archive: 8059,
		http:     [...]int{8051, 8052, 8053},
		gossip:   [...]int{8061, 8062, 8063},
		dicomweb: [...]int{8071, 8072, 8073},
	}
}

// checkFree returns an error that names the first port in use. Without it, the playground could mistake
// another Orthanc for its own.
func (ports playgroundPorts) checkFree(ctx context.Context, forSidecars bool) error {
	inUse := func(protocol string, port int, err error) error {
		return fmt.Errorf("the playground needs %s port %d: %w; stop the other playground, or the program that `ss -tulpn` or `lsof -i -P` lists for this port", protocol, port, err)
	}
	var lc net.ListenConfig
	tcpPorts := slices.Concat([]int{ports.control, ports.provider, ports.archive}, ports.http[:], ports.gossip[:])
	if forSidecars {
		tcpPorts = append(tcpPorts, ports.dicomweb[:]...)
	}
	for _, port := range tcpPorts {
		listener, err := lc.Listen(ctx, "tcp", loopback(port))
		if err != nil {
			return inUse("TCP", port, err)
		}
		_ = listener.Close() // It has accepted no connection.
	}
	for _, port := range ports.gossip {
		conn, err := lc.ListenPacket(ctx, "udp", loopback(port))
		if err != nil {
			return inUse("UDP", port, err)
		}
		_ = conn.Close() // It has sent nothing.
	}
	return nil
}

func loopback(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }

func instanceName(i int) string { return "orthanc-" + strconv.Itoa(i+1) }

func instanceIndex(name string) (_ int, found bool) {
	for i := range initialInstances {
		if instanceName(i) == name {
			return i, true
		}
	}
	return 0, false
}

// gossipSettings matches CacheBackend and the object Gossip in the playground's orthanc.json.
var gossipSettings = regexp.MustCompile(`(?s)"CacheBackend": "gossip",\s*"Gossip": \{.*?\n\s*\},`)

// writeFiles writes the secrets, and a copy of the configuration for each available backend. It starts Redis if
// that is the backend. Even gossip uses a copy, because doctor rejects a file that other users can change.
func (p *playground) writeFiles(ctx context.Context, config string, client idptest.Client) error {
	if !gossipSettings.MatchString(config) {
		return fmt.Errorf(`%s must have "CacheBackend": "gossip", followed by "Gossip"; to use another backend, run make playground BACKEND=redis or BACKEND=memory`, p.opts.Config)
	}
	config, err := p.deployment.adaptConfig(config)
	if err != nil {
		return err
	}
	if err := writeAll(p.fleet, map[string]string{"archive.secret": client.Secrets[0], "gossip.key": newSecret()}); err != nil {
		return err
	}
	variants := map[string]string{
		gossipBackend: config,
		memoryBackend: gossipSettings.ReplaceAllLiteralString(config, `"CacheBackend": "memory",`),
	}
	if p.opts.Backend == redisBackend {
		redis, err := p.fleet.StartRedis(ctx, p.tools, "redis")
		if err != nil {
			return err
		}
		p.printf("redis", "started at %s (process %d)", redis.Addr(), redis.Pid)
		settings := fmt.Sprintf(`"CacheBackend": "redis", "Redis": {"Host": %q, "Port": %d},`, redis.Host, redis.Port)
		variants[redisBackend] = gossipSettings.ReplaceAllLiteralString(config, settings)
	}
	p.configFiles = map[string]string{}
	for backend, text := range variants {
		file, err := p.fleet.WriteFile(backend+".json", []byte(text))
		if err != nil {
			return err
		}
		p.configFiles[backend] = file
	}
	return nil
}

// variablesOf returns the environment variables that the configuration needs for an instance.
func (p *playground) variablesOf(i int) []string {
	return []string{
		"NAME=" + instanceName(i),
		"HTTP_PORT=" + strconv.Itoa(p.ports.http[i]),
		"GOSSIP_PORT=" + strconv.Itoa(p.ports.gossip[i]),
		"FOLDER=" + p.fleet.Dir(),
	}
}

// writeAll writes files into the fleet's folder. The keys of contents are their names.
func writeAll(fleet *proctest.Fleet, contents map[string]string) error {
	for name, content := range contents {
		if _, err := fleet.WriteFile(name, []byte(content)); err != nil {
			return err
		}
	}
	return nil
}
