package week

import (
	"errors"
	"fmt"
	"strings"
)

// Counts is the result of a build's week on one site. Images are counted once for each archive.
type Counts struct {
	Missing int // Their sender has reported success, but the archive lacks them at the end.
	Held    int // They were held at the end of any event.
	Listed  int // They were listed or queued at the end of any event.
	// Blocked counts the images that the working archive did not get while the other one hung.
	Blocked  int
	Repeated int // The archive has stored them again.

	// Jobs counts the uploads that have reached an archive, except for those of JobsAfterSlowFailures.
	Jobs                  int
	JobsAfterSlowFailures int
	TokenRequests         int
}

// Result names the build to which counts belong.
type Result struct {
	Build string
	Counts
}

// rule limits one count of the candidate to a percentage of the reference's count, plus an allowance.
type rule struct {
	name               string
	count              func(Counts) int
	percent, allowance int
}

// The margins cover what differs between two runs of one build. On two cores with a load average of up to 95,
// such runs differed by up to 15 repeated images, 15 jobs and 3 token requests. On PostgreSQL, a single event
// repeated 35 images in one run and none in the other.
func rules(reference Counts) []rule {
	return []rule{
		{"images missing", func(c Counts) int { return c.Missing }, 0, 0},
		{"images held", func(c Counts) int { return c.Held }, 0, 0},
		{"images still listed", func(c Counts) int { return c.Listed }, 100, 0},
		{"images blocked by the other archive", func(c Counts) int { return c.Blocked }, 100, 0},
		{"images uploaded again", func(c Counts) int { return c.Repeated }, 150, 60},
		// The reference has saved up to one job with each image that it has lost.
		{"jobs", func(c Counts) int { return c.Jobs }, 120, 10 + reference.Missing},
		{"jobs after slow 504s", func(c Counts) int { return c.JobsAfterSlowFailures }, 120, 10},
		{"token requests", func(c Counts) int { return c.TokenRequests }, 150, 10},
	}
}

func (r rule) limit(reference Counts) int { return r.count(reference)*r.percent/100 + r.allowance }

// Judge returns an error that names each count by which the candidate is worse than the reference.
func Judge(candidate, reference Result) error {
	var violations []error
	for _, r := range rules(reference.Counts) {
		if count, limit := r.count(candidate.Counts), r.limit(reference.Counts); count > limit {
			violations = append(violations, fmt.Errorf("%s: %d with %s, and %d with %s; the limit is %d",
				r.name, count, candidate.Build, r.count(reference.Counts), reference.Build, limit))
		}
	}
	return errors.Join(violations...)
}

// Table returns both results side by side, with the limits for the candidate.
func Table(candidate, reference Result) string {
	var table strings.Builder
	const row = "| %-35v | %9v | %9v | %5v |\n"
	fmt.Fprintf(&table, row, "", reference.Build, candidate.Build, "limit")
	table.WriteString("|---|---|---|---|\n")
	for _, r := range rules(reference.Counts) {
		fmt.Fprintf(&table, row, r.name, r.count(reference.Counts), r.count(candidate.Counts), r.limit(reference.Counts))
	}
	return table.String()
}
