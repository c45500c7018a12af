// Package cause describes why something has failed: as a kind for programs, and as a sentence for people.
// Code decides by the kind, so every sentence can be reworded.
package cause

// Cause is the reason for a failure. Its JSON form is the stored one; see [Cause.MarshalText].
type Cause struct {
	Kind Kind
	Text string // It is one sentence without patient data.
}

// Text returns a cause on which no decision depends.
func Text(text string) Cause { return Cause{Text: text} }

// Is reports whether the cause has any of the given kinds.
func (c Cause) Is(k Kind) bool { return c.Kind&k != 0 }

// IsZero reports whether there is no cause.
func (c Cause) IsZero() bool { return c == Cause{} }

// And joins two causes. The result has the kinds of both.
func (c Cause) And(next Cause) Cause { return Cause{c.Kind | next.Kind, c.Text + "; " + next.Text} }

// After returns the cause with an introduction.
func (c Cause) After(introduction string) Cause { return Cause{c.Kind, introduction + c.Text} }

// String returns the sentence.
func (c Cause) String() string { return c.Text }
