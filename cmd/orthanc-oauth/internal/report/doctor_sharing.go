package report

import (
	"slices"

	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/wording"
)

const (
	unlessSeparateSites  = "; if the instances belong to separate sites, no action is needed"
	checkSitesSeparately = "; if the instances belong to separate sites, check each site separately"
)

// WarnAboutSeparateTokens adds a note to the reports of instances that cannot share tokens with the others, or
// that have the same credentials but keep different tokens in Redis. They may belong to separate sites, so a check
// fails only for different credentials, which stop working when the operator deletes the old secret.
//
// Instances that use different Redis servers, databases or prefixes cannot see each other, so the
// function compares the keyed hashes of their tokens. Comparing the settings would miss one address
// that leads to several servers, and would blame two names of one server.
//
// A renewal between two reports makes their tokens differ too. If tokens differ, the function
// therefore calls fetchAgain for a second set of reports, in the same order, and compares only the
// tokens that have stayed. Of two instances that share, one has the other's token by then.
func WarnAboutSeparateTokens(results []DoctorResult, fetchAgain func() []DoctorResult) {
	noteSharingObstacles(results)
	tokens := mapItems(results, DoctorResult.sharedTokens)
	if len(separateTokenNotes(results, tokens)) == 0 {
		return
	}
	later := fetchAgain()
	for i := range tokens {
		tokens[i] = filter(tokens[i], func(t doctor.SharedToken) bool { return slices.Contains(later[i].sharedTokens(), t) })
	}
	notes := separateTokenNotes(results, tokens)
	for i := range results {
		if note, found := notes[i]; found {
			results[i].AddFindings(doctor.GroupSharing, []doctor.Finding{note})
		}
	}
}

func noteSharingObstacles(results []DoctorResult) {
	for _, obstacle := range findSharingObstacles(instancesOf(results)) {
		note := doctor.Finding{
			Name: doctor.FindingNotShared, State: doctor.StateNote,
			Observed: "not shared with the other instances, because " + obstacle.cause, Fix: obstacle.fix + unlessSeparateSites,
		}
		if obstacle.isFault {
			note.State = doctor.StateFailed
			note.Fix = obstacle.fix + checkSitesSeparately
		}
		for _, result := range results {
			if slices.Contains(obstacle.urls, result.URL) {
				result.AddFindings(doctor.GroupSharing, []doctor.Finding{note})
			}
		}
	}
}

// describeSeparation returns a clause for each reason why the asked instances do not share their tokens.
func (s doctorSummary) describeSeparation() (clauses []string) {
	for _, obstacle := range findSharingObstacles(instancesOf(s.results)) {
		clauses = append(clauses, obstacle.clause(s.listNames(obstacle.urls)))
	}
	hasNote := slices.ContainsFunc(s.notes, func(note sharedFinding) bool {
		return note.group == doctor.GroupSharing && note.Name == doctor.FindingNotShared
	})
	if hasNote && len(clauses) == 0 && len(s.results) > 1 {
		return []string{"some of the instances do not share their tokens"}
	}
	return clauses
}

func (r DoctorResult) sharedTokens() []doctor.SharedToken {
	if r.Report == nil {
		return nil
	}
	return r.SharedTokens
}

// separateTokenNotes returns a note for each instance that has a token which differs from another
// instance's. The keys of the result and the indexes of tokens are those of results.
func separateTokenNotes(results []DoctorResult, tokens [][]doctor.SharedToken) map[int]doctor.Finding {
	notes := map[int]doctor.Finding{}
	for i := range results {
		var servers, instances []string
		for _, own := range tokens[i] {
			differs := func(t doctor.SharedToken) bool { return t.KeyPrefix == own.KeyPrefix && t.TokenID != own.TokenID }
			for j, other := range results {
				if j != i && slices.ContainsFunc(tokens[j], differs) {
					servers = appendIfNew(servers, own.Server)
					instances = appendIfNew(instances, other.URL)
				}
			}
		}
		if len(servers) > 0 {
			notes[i] = doctor.Finding{
				Name: doctor.FindingNotShared, State: doctor.StateNote,
				Observed: "not shared with " + wording.AbbreviateNames(instances) + ": the credentials for " + wording.AbbreviateNames(servers) + " are the same, but the tokens differ",
				Fix: "use the same Redis server, Redis.DB and Redis.Prefix on these instances, and check that the address of Redis does not lead to several independent servers" +
					unlessSeparateSites,
			}
		}
	}
	return notes
}
