package verify

import (
	"errors"
	"slices"
	"time"
)

// State is the result for one study.
type State string

// These states appear in Report.Studies.
const (
	Missing    State = "missing"    // The archive lists none of the study's images.
	Incomplete State = "incomplete" // The archive lists only some of them.
	Unchecked  State = "unchecked"  // The responses prove neither that the images are there nor that they are missing.
	Dropped    State = "dropped"    // The archive lacks only images that an operator has dropped. See Config.NamesDropped.
)

// Studies in these states are only counted.
const (
	Listed    State = "listed"
	Unstable  State = "unstable"
	OtherKind State = "other kind" // The study is an anonymized copy and Selection.Anonymized is off, or the reverse.
	Deleted   State = "deleted"
)

// StudyResult describes a study that needs attention. It names resources by Orthanc's IDs only.
type StudyResult struct {
	ID            string    `json:"id"`
	State         State     `json:"state"`
	LastUpdate    time.Time `json:"last_update,omitzero"`
	Images        int       `json:"images,omitempty"`
	MissingImages int       `json:"missing_images,omitempty"`
	// MissingImageIDs is set only for an incomplete study.
	MissingImageIDs []string `json:"missing_image_ids,omitempty"`
	// DroppedImages counts the images that the archive lacks, and that were dropped. They are not part of MissingImages.
	DroppedImages int `json:"dropped_images,omitempty"`
	// DroppedImageIDs is set only with Config.NamesDropped.
	DroppedImageIDs []string `json:"dropped_image_ids,omitempty"`
	Error           string   `json:"error,omitempty"`
}

// Exclusion says how many studies a value of --exclude has taken out of the selection.
type Exclusion struct {
	Pattern string `json:"pattern"`
	Studies int    `json:"studies"`
}

// Report is the result of a comparison. The counts of studies after Selected add up to Selected.
type Report struct {
	Server     string    `json:"server"`
	ArchiveURL string    `json:"archive_url,omitempty"`
	Since      time.Time `json:"since,omitzero"`
	Label      string    `json:"label,omitempty"`
	// OnlyAnonymized says that the anonymized copies were checked instead of the other studies.
	OnlyAnonymized bool `json:"only_anonymized,omitempty"`
	// Exclusions shows the effect of each pattern, so that a misspelt one does not go unnoticed.
	Exclusions []Exclusion `json:"exclusions,omitempty"`
	// Total counts all studies in Orthanc.
	Total int `json:"-"`

	Selected   int `json:"selected"`
	Listed     int `json:"listed"`
	Missing    int `json:"missing"`
	Incomplete int `json:"incomplete"`
	// Unchecked includes the studies that the comparison did not reach.
	Unchecked     int `json:"unchecked"`
	Unstable      int `json:"skipped_unstable"`
	Anonymized    int `json:"skipped_anonymized"`
	Deleted       int `json:"skipped_deleted"`
	NotAnonymized int `json:"skipped_not_anonymized,omitempty"`
	Dropped       int `json:"skipped_dropped,omitempty"`
	// DroppedImages counts the dropped images that the archive lacks, in all studies.
	DroppedImages int `json:"dropped_images,omitempty"`

	// Studies has the studies that need attention, newest first.
	Studies []StudyResult `json:"studies"`
	// Error says why the comparison did not start or did not finish.
	Error string `json:"error,omitempty"`

	// older counts the studies that were left out only because they last changed before Since. Sending
	// a study does not change it, so an upload of any of them can have failed during the period.
	older int
}

// HasFindings reports whether the archive lacks any image.
func (r *Report) HasFindings() bool { return r.Missing+r.Incomplete > 0 }

// IsConclusive reports whether everything that was asked for has been checked.
func (r *Report) IsConclusive() bool { return r.Unchecked == 0 && r.Error == "" }

// Err returns why the comparison did not start or did not finish, with the causes of the unchecked studies.
func (r *Report) Err() error {
	if r.Error == "" {
		return nil
	}
	var errs []error
	for _, cause := range append(r.distinctErrors(), r.Error) {
		errs = append(errs, errors.New(cause))
	}
	return errors.Join(errs...)
}

// add records the result of a study, which has counted as unchecked until now.
func (r *Report) add(result StudyResult) {
	r.Unchecked--
	r.DroppedImages += result.DroppedImages
	switch result.State {
	case Listed:
		r.Listed++
	case Unstable:
		r.Unstable++
	case OtherKind:
		if r.OnlyAnonymized {
			r.NotAnonymized++
		} else {
			r.Anonymized++
		}
	case Deleted:
		r.Deleted++
	case Dropped:
		r.Dropped++
		if result.DroppedImageIDs != nil {
			r.Studies = append(r.Studies, result)
		}
	case Missing:
		r.Missing++
		r.Studies = append(r.Studies, result)
	case Incomplete:
		r.Incomplete++
		r.Studies = append(r.Studies, result)
	case Unchecked:
		r.Unchecked++
		r.Studies = append(r.Studies, result)
	}
}

// withdrawFindings counts the missing and incomplete studies as unchecked, and no longer names them.
func (r *Report) withdrawFindings() {
	r.Unchecked += r.Missing + r.Incomplete
	r.Missing = 0
	r.Incomplete = 0
	r.Studies = slices.DeleteFunc(r.Studies, func(s StudyResult) bool { return s.MissingImages > 0 })
}
