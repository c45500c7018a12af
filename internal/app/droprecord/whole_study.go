package droprecord

import (
	"fmt"
	"math"
	"slices"
	"strconv"

	"orthanc-oauth/internal/app/orthanc"
)

// lastChangeSuffix follows a server's name in the key of its third list, which has the Seq at which Orthanc's change log
// ended for each call of WithholdStudy.
const lastChangeSuffix = "/last_change"

// WithholdStudy adds all images that a study has now, and returns their number. Forward may have queued some of them, so
// it also records how far the change log goes.
func WithholdStudy(client orthanc.Client, study, server string) (int, error) {
	images, err := client.ImagesOfStudy(study)
	if err != nil {
		return 0, fmt.Errorf("read the images of study %s: %w", study, err)
	}
	// The site may deny the command this route. Later files of the same images are then withheld too.
	log := struct{ Last int64 }{math.MaxInt64}
	_ = client.Changes("last", &log)
	err = update(client, study, func(r *Record) bool {
		return len(r.add(server+lastChangeSuffix, []string{strconv.FormatInt(log.Last, 10)})) > 0
	})
	if err != nil {
		return 0, err
	}
	return len(images), Add(client, study, server, images)
}

// WithholdsChange reports whether WithholdStudy has covered the file that Orthanc logged with this Seq. A file that has
// overwritten the image since then is not covered.
func (r Record) WithholdsChange(server, imageID string, seq int64) bool {
	return r.Has(server, imageID) && slices.ContainsFunc(r.ids[server+lastChangeSuffix], func(text string) bool {
		last, err := strconv.ParseInt(text, 10, 64)
		return err == nil && seq <= last
	})
}
