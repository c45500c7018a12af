package main

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

// pendingUpload is an upload that stays open until finish is called.
type pendingUpload struct {
	rest *io.PipeWriter
	end  chan error
}

// beginUpload starts an upload and returns once it has reached the archive.
func (p *sidecarProcess) beginUpload(t *testing.T) pendingUpload {
	t.Helper()
	before := p.arrived.Load()
	body, rest := io.Pipe()
	u := pendingUpload{rest: rest, end: make(chan error, 1)}
	go func() { u.end <- p.requestStudies(t.Context(), http.MethodPost, body) }()
	eventually(t, func() error {
		if p.arrived.Load() == before {
			return errors.New("the upload has not reached the archive")
		}
		return nil
	})
	return u
}

// finish ends the request body and returns the upload's result.
func (u pendingUpload) finish() error {
	u.rest.Close()
	return <-u.end
}

// terminate sends SIGTERM and returns once the process no longer accepts connections.
func (p *sidecarProcess) terminate(t *testing.T) {
	t.Helper()
	must(t, sendStopSignal(p.cmd, syscall.SIGTERM))
	eventually(t, func() error {
		c, err := new(net.Dialer).DialContext(t.Context(), "tcp", p.data)
		if err == nil {
			c.Close()
			return errors.New("the sidecar still accepts connections")
		}
		return nil
	})
}

func TestServe_FinishesItsTransfersBeforeItStops(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	p.client = &http.Client{Timeout: time.Minute, Transport: new(http.Transport)}
	u := p.beginUpload(t)
	must(t, p.get(t.Context())) // on a keep-alive connection
	p.terminate(t)
	must(t, p.getAdmin(t.Context(), "/dicomweb-oauth/live"))
	p.idp.RevokeAll()
	if err := p.get(t.Context()); err != nil {
		t.Errorf("a request on a kept-alive connection that needs a new token: %v", err)
	}
	if err := p.get(t.Context()); !netutil.IsConnRefused(err) {
		t.Errorf("the connection stayed open after the response: %v", err)
	}
	if err := u.finish(); err != nil {
		t.Errorf("the upload under way: %v", err)
	}
	must(t, p.cmd.Wait())
}

func TestServe_CancelsTransfersBeforeItIsKilled(t *testing.T) {
	t.Parallel()
	for name, secondSignal := range map[string]bool{"the stop timeout expires": false, "a second signal": true} {
		t.Run(name, func(t *testing.T) {
			section := map[string]any{"StopTimeoutSeconds": 4}
			if secondSignal {
				section = nil
			}
			p := startProcess(t, section)
			u := p.beginUpload(t)
			p.terminate(t)
			if secondSignal {
				must(t, sendStopSignal(p.cmd, syscall.SIGTERM))
			}
			must(t, p.cmd.Wait())
			if err := u.finish(); err == nil || !strings.Contains(err.Error(), "503") {
				t.Errorf("the upload: %v, want 503", err)
			}
			must(t, p.hasLogged("cancelling running transfers to stop")())
			must(t, p.hasLogged("run orthanc-oauth unsent")())
		})
	}
}
