package config_test

import (
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/delivery/resend/schedule"
)

func TestRecommendWorkers_AsksForTwoJobsToEachArchive(t *testing.T) {
	for archives := 1; archives <= 6; archives++ {
		for workers := 1; workers <= 16; workers++ {
			_, isNeeded := config.JobSettings{Workers: workers}.RecommendWorkers(archives)
			if jobs := schedule.JobLimit(workers, archives); isNeeded != (jobs < 2) {
				t.Errorf("%d workers give each of %d archives %d jobs; more are recommended: %t", workers, archives, jobs, isNeeded)
			}
		}
	}
}
