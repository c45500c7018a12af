package config

import (
	"encoding/json"
	"fmt"
	"runtime"
)

// JobSettings holds those of Orthanc's settings for jobs that matter to a server with Forward.
type JobSettings struct {
	Workers     int // ConcurrentJobs
	HistorySize int // JobsHistorySize
}

// DefaultJobSettings returns the values that Orthanc uses if its configuration has none.
func DefaultJobSettings() JobSettings { return JobSettings{Workers: 2, HistorySize: 10} }

// recommendedHistorySize keeps a user's finished job while a hundred studies are forwarded.
const recommendedHistorySize = 100

func readJobSettings(root map[string]any) JobSettings {
	settings := DefaultJobSettings()
	if workers, err := valueOr(root["ConcurrentJobs"], json.Number("")).Int64(); err == nil {
		settings.Workers = int(workers)
	}
	if settings.Workers == 0 { // Orthanc then has one worker per processor.
		settings.Workers = runtime.NumCPU()
	}
	if size, err := valueOr(root["JobsHistorySize"], json.Number("")).Int64(); err == nil {
		settings.HistorySize = int(size)
	}
	return settings
}

// Recommendation names one of Orthanc's settings that works, but should be raised.
type Recommendation struct{ Reason, Change string }

// RecommendWorkers returns the advice about ConcurrentJobs for the given number of servers with
// Forward, if any is needed. Each server should get two jobs, so that one upload that hangs does not stop
// the others. A server gets at most half of the workers, and one worker stays free for users.
func (s JobSettings) RecommendWorkers(forwardingServers int) (Recommendation, bool) {
	const jobsPerServer = 2
	wanted := max(2*jobsPerServer, jobsPerServer*forwardingServers+1)
	return Recommendation{
		Reason: fmt.Sprintf("ConcurrentJobs is %d, so an upload that hangs can delay all other studies for minutes", s.Workers),
		Change: fmt.Sprintf("set ConcurrentJobs to at least %d in Orthanc's configuration, and restart Orthanc", wanted),
	}, s.Workers < wanted
}

// RecommendHistorySize returns the advice about JobsHistorySize for an Orthanc that forwards, if any
// is needed.
func (s JobSettings) RecommendHistorySize() (Recommendation, bool) {
	return Recommendation{
		Reason: fmt.Sprintf("JobsHistorySize is %d, so forwarding soon pushes a user's finished job, such as a ZIP download, out of Orthanc's history", s.HistorySize),
		Change: fmt.Sprintf("set JobsHistorySize to at least %d in Orthanc's configuration, and restart Orthanc", recommendedHistorySize),
	}, s.HistorySize < recommendedHistorySize
}
