package droprecord

import (
	"errors"
	"slices"
	"strings"

	"orthanc-oauth/internal/domain/orthanc"
)

// ErrEveryServer says that a study cannot be released to only some servers.
var ErrEveryServer = errors.New("the study is withheld from every server")

// HasDropFor reports whether any drop was recorded under a server's name.
func (r Record) HasDropFor(server string) bool { return len(r.ids[server]) > 0 }

// Undo removes the drops for some servers from the record of a study. With EveryServer, it removes all, even if the record
// is damaged. It leaves an empty object, because deleting the record would need a further permission.
func Undo(client orthanc.Client, study string, servers []string) (hadDrop bool, err error) {
	isForAll := slices.Contains(servers, EveryServer)
	err = rewrite(client, study, func(r *Record, damage error) (hasChanged bool, err error) {
		switch {
		case !isForAll && damage != nil:
			return false, damage
		case !isForAll && r.Withholds(EveryServer):
			return false, ErrEveryServer
		}
		kept := map[string][]string{} // A nil map would be written as null, which forward.lua calls damaged.
		for key, list := range r.ids {
			if server, _, _ := strings.Cut(key, "/"); !isForAll && !slices.Contains(servers, server) {
				kept[key] = list
			}
		}
		hasChanged = damage != nil || len(kept) < len(r.ids)
		hadDrop = hadDrop || hasChanged
		r.ids = kept
		return hasChanged, nil
	})
	return hadDrop, err
}
