package proctest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"

	"orthanc-oauth/internal/testkit/freeport"
)

// SidecarConfig describes a sidecar, an instance of the standalone binary.
type SidecarConfig struct {
	Binary string // orthanc-oauth
	Name   string // unique within the fleet
	// Section is the OAuth section; listeners and their credentials are added.
	Section map[string]any
	// Users is the content of the users file. User and Password must match one of its lines. Token
	// is the bearer token for the admin routes.
	Users, User, Password, Token string
	Env                          []string
}

// Sidecar is a running sidecar.
type Sidecar struct {
	*Process
	Client        // for the admin routes
	Data   Client // for the data path: /{server}/studies...
}

// StartSidecar starts `orthanc-oauth serve` and waits until it is live.
func (f *Fleet) StartSidecar(ctx context.Context, cfg SidecarConfig) (*Sidecar, error) {
	dataPort, err := freeport.Take()
	if err != nil {
		return nil, err
	}
	adminPort, err := freeport.Take()
	if err != nil {
		return nil, err
	}
	file, err := f.writeSidecarFiles(cfg, dataPort, adminPort)
	if err != nil {
		return nil, err
	}
	return f.StartSidecarFromFile(ctx, cfg, file, dataPort, adminPort)
}

// StartSidecarFromFile is like StartSidecar for a configuration file that exists. The ports must be those in
// that file. Section and Users are not used.
func (f *Fleet) StartSidecarFromFile(ctx context.Context, cfg SidecarConfig, file string, dataPort, adminPort int) (*Sidecar, error) {
	p, err := f.Start(Spec{Name: cfg.Name, Path: cfg.Binary, Args: []string{"serve", file}, Env: cfg.Env})
	if err != nil {
		return nil, err
	}
	s := &Sidecar{Process: p, Client: f.newClient(adminPort), Data: f.newClient(dataPort)}
	s.Token, s.Data.User, s.Data.Password = cfg.Token, cfg.User, cfg.Password
	return s, s.awaitReady(ctx, p, "/dicomweb-oauth/live")
}

func (f *Fleet) writeSidecarFiles(cfg SidecarConfig, dataPort, adminPort int) (string, error) {
	users, err := f.WriteFile(cfg.Name+".users", []byte(cfg.Users))
	if err != nil {
		return "", err
	}
	token, err := f.WriteFile(cfg.Name+".token", []byte(cfg.Token+"\n"))
	if err != nil {
		return "", err
	}
	section := map[string]any{
		"Listen":         fmt.Sprintf("127.0.0.1:%d", dataPort),
		"AdminListen":    fmt.Sprintf("127.0.0.1:%d", adminPort),
		"UsersFile":      users,
		"AdminTokenFile": token,
	}
	maps.Copy(section, cfg.Section)
	raw, err := json.MarshalIndent(map[string]any{"DicomWebOAuth": section}, "", "  ")
	if err != nil {
		return "", fmt.Errorf("configuration of %s: %w", cfg.Name, err)
	}
	return f.WriteFile(cfg.Name+".json", raw)
}
