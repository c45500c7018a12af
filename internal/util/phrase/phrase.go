// Package phrase holds the parts of messages that another package must recognize.
//
// An instance's reports are plain strings, and travel as such between packages and
// instances. The code that writes one of these parts and the code that looks for it use the same
// constant, so that rewording a message cannot change what the program does.
package phrase

// Parts of an instance's reports. The command that recognizes them can be of another version, so they
// must not change.
const (
	// DetailsFollow separates a cause from details that differ between instances, such as times.
	DetailsFollow = ". Details: "
	// Shared begins the description of a server whose settings allow sharing its token.
	Shared = "shared"
	// NoActionNeeded begins advice that is no fix.
	NoActionNeeded = "no action is needed"
	// NoneWaitingFor begins the notice about a server without unsent studies.
	NoneWaitingFor = "No study is waiting for "
	// Verify is part of each suggested command line that runs verify.
	Verify = " verify "
)

// Parts of the sentences about instances that have left the fleet. They cross versions too.
const (
	Offline        = "offline"
	IsOffline      = "is " + Offline
	AreOffline     = "are " + Offline
	HasBeenOffline = "has been " + Offline
)
