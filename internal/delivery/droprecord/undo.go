package droprecord

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/internal/domain/orthanc"
)

// ErrEveryServer says that a study cannot be released to only some servers.
var ErrEveryServer = errors.New("the study is withheld from every server")

// Undo removes the drops for some servers from the record of a study. With EveryServer, it removes all, even if the record
// is damaged. It leaves an empty object, because deleting the record would need a further permission.
func Undo(client orthanc.Client, study string, servers []string) error {
	isForAll := slices.Contains(servers, EveryServer)
	return rewrite(client, study, func(r *Record, damage error) (hasChanged bool, err error) {
		switch {
		case !isForAll && damage != nil:
			return false, damage
		case !isForAll && r.Withholds(EveryServer):
			return false, ErrEveryServer
		case damage != nil:
			r.ids = map[string][]string{} // A nil map would be written as null, which forward.lua calls damaged.
			return true, nil
		}
		before := len(r.ids)
		maps.DeleteFunc(r.ids, func(key string, _ []string) bool {
			server, _, _ := strings.Cut(key, "/")
			return isForAll || slices.Contains(servers, server)
		})
		return len(r.ids) < before, nil
	})
}
