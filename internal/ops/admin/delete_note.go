package admin

import (
	"fmt"
	"strings"

	"orthanc-oauth/backend"
)

// maxNamedPeers keeps the note of a large fleet readable.
const maxNamedPeers = 20

// DeleteNote returns the note for the routes invalidate and clear, which says who may still use a
// deleted token. It returns "" if the whole fleet has confirmed the delete. isCutOff says that this
// instance has a problem with sharing. tokens is "token" or "tokens".
func DeleteNote(unconfirmed []backend.Unconfirmed, isCutOff bool, tokens string) string {
	var silent, lackingKey, notes []string
	for _, u := range unconfirmed {
		if u.LacksKey {
			lackingKey = append(lackingKey, u.Name)
		} else {
			silent = append(silent, u.Name)
		}
	}
	const advice = "run the command on all instances, or again once sharing works"
	switch {
	case len(silent) > 0:
		notes = append(notes, fmt.Sprintf("%s did not confirm the delete, so other instances may still use the old %s; %s", listPeers(silent), tokens, advice))
	case isCutOff:
		notes = append(notes, fmt.Sprintf("this instance cannot share tokens at the moment, so other instances may still use the old %s; %s", tokens, advice))
	}
	if len(lackingKey) > 0 {
		notes = append(notes, fmt.Sprintf("the delete does not apply to %s, where a client secret or the servers differ; if the command has not succeeded there too, run it there", listPeers(lackingKey)))
	}
	return strings.Join(notes, "; ")
}

func listPeers(names []string) string {
	if more := len(names) - maxNamedPeers; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamedPeers], ", "), more)
	}
	return strings.Join(names, ", ")
}
