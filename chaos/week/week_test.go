//go:build chaos

package week

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/compattest"
	"orthanc-oauth/internal/testkit/testenv"
)

// currentBuild stands for the build under test, wherever a released commit can be named.
const currentBuild = "current"

var (
	seedFlag      = flag.String("week.seed", "", "the seeds of the weeks, separated by spaces; the default is a random one")
	candidateFlag = flag.String("week.candidate", "", "the build to judge: current (default), or a released commit")
	referenceFlag = flag.String("week.reference", "", "the builds to compare it with, separated by spaces; the default is the latest release")
	eventsFlag    = flag.String("week.events", "", "a regular expression that selects events, for debugging")
)

func TestWeek_TheCandidateIsNotWorseThanTheReference(t *testing.T) {
	testenv.RequireCommand(t, "storescu")
	testenv.RequireCommand(t, "dcmsend")
	builds := selectBuilds(t)
	plans := map[string]Plan{}
	for _, seed := range selectSeeds(t) {
		for _, plan := range selectEvents(t, NewPlans(seed)) {
			plans[fmt.Sprintf("seed %d, %s", seed, plan.Site)] = plan
		}
	}
	var sites sync.WaitGroup // The sites mostly wait, so they run at once, however few processors there are.
	for name, plan := range plans {
		sites.Go(func() { t.Run(name, func(t *testing.T) { compareBuilds(t, plan, builds) }) })
	}
	sites.Wait()
}

// The previous release does not forward on Debian 12, so this week has no reference.
func TestWeek_Debian12NeedsNoCommand(t *testing.T) {
	testenv.RequireCommand(t, "storescu")
	testenv.RequireCommand(t, "dcmsend")
	for _, seed := range selectSeeds(t) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			plan := NewDebian12Plan(seed)
			plan.Events = slices.DeleteFunc(plan.Events, func(e Event) bool { return !regexp.MustCompile(*eventsFlag).MatchString(string(e.Kind)) })
			p := newPlay(t, plan, findBuild(t, cmp.Or(*candidateFlag, currentBuild)).Plugin)
			if counts := p.run(); counts.Missing+counts.Held+counts.Listed > 0 {
				t.Errorf("the week ends with %+v", counts)
			}
			testsite.Await(t, stepTimeout, func() error {
				var status struct{ Data diagnosis.Status }
				if err := p.orthancs[0].Get(t.Context(), "/dicomweb-oauth/status", &status); err != nil || status.Data.Status == diagnosis.Healthy {
					return err
				}
				return fmt.Errorf("the status is %+v", status.Data)
			})
		})
	}
}

func selectSeeds(t *testing.T) (seeds []uint64) {
	for text := range strings.FieldsSeq(cmp.Or(strings.TrimSpace(*seedFlag), strconv.Itoa(rand.N(1_000_000)))) {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("the seed %q is not a number", text)
		}
		seeds = append(seeds, seed)
	}
	return seeds
}

// compareBuilds lets all builds play at once, so that other load on the machine hits them alike. The first
// build is the candidate.
func compareBuilds(t *testing.T, plan Plan, builds []compattest.Build) {
	results := make([]*Result, len(builds))
	var plays sync.WaitGroup
	for i, build := range builds {
		plays.Go(func() {
			t.Run(build.Name, func(t *testing.T) { results[i] = &Result{build.Name, newPlay(t, plan, build.Plugin).run()} })
		})
	}
	plays.Wait()
	if slices.Contains(results, nil) {
		t.Fatal("a build has not finished its week, so there is nothing to compare")
	}
	candidate := *results[0]
	for _, reference := range results[1:] {
		t.Logf("%s:\n%s", t.Name(), Table(candidate, *reference))
		if err := Judge(candidate, *reference); err != nil {
			t.Errorf("the site is worse off:\n%v", err)
		}
	}
}

func selectBuilds(t *testing.T) (builds []compattest.Build) {
	commits := compattest.Commits()
	references := strings.Fields(*referenceFlag)
	if len(references) == 0 {
		references = commits[len(commits)-1:]
	}
	for _, name := range append([]string{cmp.Or(*candidateFlag, currentBuild)}, references...) {
		builds = append(builds, findBuild(t, name))
	}
	return builds
}

func findBuild(t *testing.T, name string) compattest.Build {
	if name == currentBuild {
		return compattest.Current(t)
	}
	var names []string
	for _, build := range compattest.Releases(t) {
		if build.Name == name {
			return build
		}
		names = append(names, build.Name)
	}
	t.Fatalf("there is no build %q; name %s, or one of the released commits %v", name, currentBuild, names)
	return compattest.Build{}
}

func selectEvents(t *testing.T, plans []Plan) []Plan {
	selection, err := regexp.Compile(*eventsFlag)
	if err != nil {
		t.Fatalf("-week.events: %v", err)
	}
	for i := range plans {
		plans[i].Events = slices.DeleteFunc(plans[i].Events, func(e Event) bool { return !selection.MatchString(string(e.Kind)) })
	}
	plans = slices.DeleteFunc(plans, func(plan Plan) bool { return len(plan.Events) == 0 })
	if len(plans) == 0 {
		t.Fatalf("no event matches %q; plan.go has their names", selection)
	}
	return plans
}
