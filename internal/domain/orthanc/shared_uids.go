package orthanc

import (
	"maps"
	"slices"
	"strings"
)

// uidsPerSearch is the number of UIDs in one search. It is below the usual values of LimitFindInstances, so that
// Orthanc does not cut off the response just where another instance would follow.
const uidsPerSearch = 49

// FindSharedUIDs takes SOP Instance UIDs by the ids of their instances, and returns those that another instance
// has too. Orthanc keeps both if they belong to different patients, studies or series.
//
// A search can take half a second in a large database, and every image of a retrieved study is a duplicate. So
// the UIDs are searched together, and one by one only if that finds anything but their own instances.
func (c Client) FindSharedUIDs(uids map[string]string) (map[string]string, error) {
	shared := map[string]string{}
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(uids)), uidsPerSearch) {
		wanted := map[string]bool{}
		for _, id := range ids {
			wanted[uids[id]] = true
		}
		if len(ids) > 1 && len(wanted) == len(ids) {
			found, err := c.findByUIDs(slices.Collect(maps.Keys(wanted))...)
			if err != nil {
				return nil, err
			}
			if slices.Equal(found, ids) {
				continue
			}
		}
		for _, id := range ids {
			found, err := c.findByUIDs(uids[id])
			if err != nil {
				return nil, err
			}
			if slices.ContainsFunc(found, func(other string) bool { return other != id }) {
				shared[id] = uids[id]
			}
		}
	}
	return shared, nil
}

// findByUIDs returns the sorted ids of the instances that have any of the UIDs, but at most one more than there are UIDs.
func (c Client) findByUIDs(uids ...string) (ids []string, err error) {
	query := map[string]any{"Level": "Instance", "Query": map[string]string{"SOPInstanceUID": strings.Join(uids, `\`)}, "Limit": len(uids) + 1}
	err = c.Find(query, &ids)
	slices.Sort(ids)
	return ids, err
}
