package report

import (
	"regexp"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/doctor"
)

// This file is the only one of the command that reads the product's own sentences. A reply of 1.9.4 has these facts
// in no field, and without them, advice would act on the wrong instance or a verdict would be wrong. The texts are
// those of that release, so rewording a message of this build does not affect them.

// catchUpPattern matches the advice of a plugin on missing studies. Its group is the command.
var catchUpPattern = regexp.MustCompile(`run (\S+ verify \S+ --since \d+d) to find the missing studies`)

// AddOrthancAddress makes the command in that advice check the Orthancs at urls.
func AddOrthancAddress(text string, urls ...string) string {
	match := catchUpPattern.FindStringSubmatch(text)
	if match == nil || len(urls) == 1 && apiclient.IsDefaultInstance(urls[0]) {
		return text
	}
	return strings.Replace(text, match[1], strings.Join(withAddresses(match[1], urls), " and "), 1)
}

// addAddressesToFix makes the commands of a finding without Steps reach the instances at urls.
func addAddressesToFix(f doctor.Finding, urls []string) string {
	var pairs []string
	for _, command := range append([]string{"orthanc-oauth reload"}, f.Commands...) {
		pairs = append(pairs, command, strings.Join(withAddresses(command, urls), ", then "))
	}
	return AddOrthancAddress(strings.NewReplacer(pairs...).Replace(f.Fix), urls...)
}

// completeFinding fills in the fields that a finding of 1.9.4 lacks.
func completeFinding(f *doctor.Finding) {
	if cause, _, found := strings.Cut(f.Observed, ". Details: "); found && f.Cause == "" {
		f.Cause = cause
	}
	completeOffline(f.Observed, &f.IfRunning, f.Peers)
}

// serverOfFinding returns the server whose settings differ, according to a finding.
func serverOfFinding(f doctor.Finding) string {
	rest, isAboutSettings := strings.CutPrefix(f.Fix, "configure server ")
	if f.Server != "" || !isAboutSettings {
		return f.Server
	}
	server, _, _ := strings.Cut(rest, " on all instances with ")
	return server
}

// completeOffline words a text about peers, and their Attention, for the case that they are running.
func completeOffline(text string, ifRunning *string, peers []doctor.Peer) {
	if *ifRunning != "" || len(peers) == 0 {
		return
	}
	*ifRunning = strings.NewReplacer(" is offline", " is "+diagnosis.Disconnected, " are offline", " are "+diagnosis.Disconnected,
		" has been offline", " has been "+diagnosis.Disconnected).Replace(text)
	for i, peer := range peers {
		peers[i].IfRunning = strings.Replace(peer.Attention, "offline", diagnosis.Disconnected, 1)
	}
}
