package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/upload"
)

// These are Orthanc's defaults.
const (
	defaultConcurrentJobs  = 2
	defaultJobsHistorySize = 10
	defaultStableAge       = 60
)

// createSenders creates the resend engine, the list and the forwarder for an Orthanc with this configuration.
// They use the registrar and the node only after Orthanc has started.
func (p *plugin) createSenders(orthancConfig []byte, conf *config.Config) {
	settings := struct {
		ConcurrentJobs, JobsHistorySize, StableAge int
		DatabaseServerIdentifier                   string
		Port                                       int `json:"HttpPort"`
	}{defaultConcurrentJobs, defaultJobsHistorySize, defaultStableAge, "", defaultHTTPPort}
	_ = json.Unmarshal(orthancConfig, &settings) // Orthanc itself refuses to start with invalid values.
	hostname, _ := os.Hostname()                 // The port alone still tells the Orthancs of one host apart.
	host := fmt.Sprintf("%s:%d", hostname, settings.Port)
	p.resend = resend.New(resend.Config{
		Orthanc: p.host, Log: p.log, Automatic: conf.Resend, ServersURI: serversURI(conf.Orthanc),
		ConcurrentJobs:  cmp.Or(settings.ConcurrentJobs, runtime.NumCPU()), // For 0, Orthanc has one worker per processor.
		Rules:           &p.rules,
		NoJobHistory:    settings.JobsHistorySize == 0,
		FixedIdentifier: settings.DatabaseServerIdentifier != "",
		Host:            host,
		IsRegistered:    func(server string) bool { return p.registrar.Has(server) },
		JobFailed:       func(failure upload.JobFailure) { p.node.RecordJobFailure(failure) },
	})
	p.unsent = proxylist.New(proxylist.Config{
		Log: p.log, Servers: func() []resend.Server { return p.resendServers(nil) }, Engine: p.resend, Orthanc: p.host, Host: host,
		Outages: func() map[string]resend.Outage { return p.node.Outages() },
	})
	stableAge := time.Duration(cmp.Or(settings.StableAge, defaultStableAge)) * time.Second // Orthanc treats 0 as its default too.
	p.forward = forward.New(forward.Config{Orthanc: p.host, Engine: p.resend, Log: p.log, Rules: &p.rules, StableAge: stableAge})
}

// InstanceDeleted handles Orthanc's event that it has deleted an instance. It does not block.
func (p *plugin) InstanceDeleted(id string) {
	p.resend.InstanceDeleted(id)
	p.forward.InstanceDeleted(id)
}

// resendServers returns the node's servers with all names under which they are registered. For
// takenOver, see config.Orthanc.TakenOver.
func (p *plugin) resendServers(takenOver map[string]string) (servers []resend.Server) {
	for _, s := range p.node.Servers() {
		server := resend.Server{Name: s.Name, URL: s.URL, Forward: s.Forward}
		for alias, name := range takenOver {
			if name == s.Name {
				server.Aliases = append(server.Aliases, alias)
			}
		}
		servers = append(servers, server)
	}
	return servers
}

// jobActionURI matches the requests that change a job without an event from Orthanc.
var jobActionURI = regexp.MustCompile(`^/jobs/([0-9a-f-]{36})/(cancel|pause|resume|resubmit)/?$`)

// JobRequested handles a POST request below /jobs that Orthanc is about to serve.
func (p *plugin) JobRequested(uri string) {
	if match := jobActionURI.FindStringSubmatch(uri); match != nil {
		if match[2] == "cancel" || match[2] == "pause" {
			p.unsent.NoteCancel()
		}
		p.resend.JobRequested(match[1], match[2] == "cancel")
	}
}
