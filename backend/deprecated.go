package backend

// Complaint is the former name of [Rejection].
//
// Deprecated: Use [Rejection].
type Complaint = Rejection

// Paced is the former name of [CooldownError].
//
// Deprecated: Use [CooldownError].
type Paced = CooldownError

// The former names of the [Reach] values.
const (
	// Deprecated: Use [ProviderRefused].
	Word = ProviderRefused
	// Deprecated: Use [Unreachable].
	NoWay = Unreachable
	// Deprecated: Use [Unanswered].
	NoAnswer = Unanswered
	// Deprecated: Use [ProviderDown].
	Silence = ProviderDown
)
