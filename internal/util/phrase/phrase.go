// Package phrase holds the parts of messages that another package must recognize.
//
// Hints and errors are plain strings in the public API, and travel as such between packages and
// instances. The code that writes one of these parts and the code that looks for it use the same
// constant, so that rewording a message cannot change what the program does.
package phrase

// Placeholders in the hints of package provider, which a caller replaces if it knows better.
const (
	// EndpointSetting names the setting that holds the token endpoint.
	EndpointSetting = "TokenEndpoint"
	// SecretLocation names the place in which an operator stores the client secret.
	SecretLocation = "the file named by ClientSecretFile" //nolint:gosec // It names a setting.
)

// GoogleHint begins each hint that was written for Google. Package google keeps such a hint, and
// replaces a general one.
const GoogleHint = "Google: "

// WrongRealmAudience is part of the hint for an assertion whose audience Keycloak does not accept. The
// command init adds its own advice to that hint.
const WrongRealmAudience = "AssertionAudience is not the realm's public URL"

// Parts of the error for a failed token request. A support bundle finds the provider's free text by
// the first two and removes it, but keeps the others.
const (
	TokenRequestError   = "token endpoint" //nolint:gosec // It is no credential.
	StatusFollows       = ": status "
	RedirectNotFollowed = "redirect, which is not followed"
	NotJSON             = "body is not a JSON object"
	NoAccessToken       = "no access_token" //nolint:gosec // It is no credential.
)

// RetryingAutomatically ends a hint about a passing failure. A command that makes only one attempt
// replaces it.
const RetryingAutomatically = "retrying automatically"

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
