package resend

import (
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
)

// The scenarios expect these values, which are private to the engine's packages.
const (
	retryDelay = schedule.RetryDelay

	// Package backlog has these.
	arrivalMargin    = 2 * time.Second
	crashesUntilHold = 3
	startDelay       = 15 * time.Second
	takeoverDelay    = time.Minute

	// Package jobs has these.
	activityTrackJobs = "follow Orthanc's jobs"
	endEventTimeout   = time.Minute
	maxRecentJobs     = 500

	// Package labels has these.
	localRefreshInterval  = time.Minute
	offerMetadata         = "7947"
	refreshPauseFactor    = 20
	sharedRefreshInterval = 2 * time.Second
	studyLabelInterval    = 2 * time.Second

	// Package proof has this.
	uploadRetention = 10 * time.Minute

	// Package runloop has these.
	faultAfter     = time.Minute
	journalPause   = 50 * time.Millisecond
	recoveredAfter = 15 * time.Second
)
