package cause

import "strings"

// This is the only file that reads the sentence of a cause. It has to, because a cause is stored as one string, in
// which releases up to 1.9.4 recognize six kinds by their words. This version reads what they have stored, and they
// read what it stores, on a shared database or after a rollback. Other kinds are stored by name, as in "text [name]".

// releasedMarks has those words, and where they must stand. Never change them. A sentence that lacks
// them gets them added when it is stored. Dropped follows the other additions, because it must end the sentence.
var releasedMarks = []struct {
	kind  Kind
	words string
	has   func(text, words string) bool
	add   func(text, words string) string
}{
	{TokenExpired, "the token expired during the upload", strings.Contains, addAtEnd},
	{TimeLimit, "a gateway's time limit", strings.Contains, addAtEnd},
	{NoUpload, "the job failed before it reached the archive", strings.HasPrefix, addAtStart},
	{OutOfMemory, "Orthanc probably runs out of memory", strings.HasPrefix, addAtStart},
	{Dropped, droppedWords, strings.HasSuffix, addAtEnd},
	{
		UnknownJob, "a job ended or Orthanc stopped before the DICOMweb plugin reported which images the job sends; version 1.23 or newer of that plugin reports them in time",
		func(text, words string) bool { return text == words }, func(_, words string) string { return words },
	},
}

// DroppedText is shown in place of droppedWords, which name only one of the ways in which such images come to be held.
const (
	DroppedText  = "the study was dropped or withheld; a resend would send only these images, not the whole study"
	droppedWords = "the study was dropped, and an earlier job of a user has failed since; a resend would send only these images, not the whole study"
)

func addAtStart(text, words string) string { return words + "; " + text }
func addAtEnd(text, words string) string   { return text + "; " + words }

// MarshalText returns the stored form.
func (c Cause) MarshalText() ([]byte, error) {
	text := c.Text
	if c.Is(Dropped) { // These words are added again below, after the names.
		text = strings.TrimSuffix(strings.ReplaceAll(text, DroppedText, droppedWords), "; "+droppedWords)
	}
	for _, t := range traits {
		if t.name != "" && c.Is(t.kind) {
			text += " [" + t.name + "]"
		}
	}
	for _, m := range releasedMarks {
		if c.Is(m.kind) && !m.has(text, m.words) {
			text = m.add(text, m.words)
		}
	}
	return []byte(text), nil
}

// UnmarshalText reads the stored form of any version.
func (c *Cause) UnmarshalText(stored []byte) error {
	*c = Text(string(stored))
	for _, m := range releasedMarks {
		if m.has(c.Text, m.words) {
			c.Kind |= m.kind
		}
	}
	for _, t := range traits {
		if before, after, found := strings.Cut(c.Text, " ["+t.name+"]"); found && t.name != "" {
			*c = Cause{c.Kind | t.kind, before + after}
		}
	}
	c.Text = strings.ReplaceAll(c.Text, droppedWords, DroppedText)
	return nil
}
