package send

import "time"

const (
	// minParallelGain is how much faster several jobs must be than one. With less, the line is full, and further jobs
	// would only take its capacity from new studies.
	minParallelGain = 1.25
	// The round firstTrial, and then every trialInterval-th one, tries the way that seems worse, because the first
	// rounds are too short for a good measurement, and the line's load changes.
	firstTrial    = 8
	trialInterval = 60
)

// parallelism decides whether a round is sent as one job, or as several side by side. The zero value always says one.
type parallelism struct {
	most                     int
	rounds                   int
	singleRate, parallelRate float64 // These are the latest weights per second.
}

// jobs returns the number of jobs for the next round.
func (p *parallelism) jobs() int {
	const probingRounds = 2
	isParallelBetter := p.parallelRate == 0 || p.parallelRate > minParallelGain*p.singleRate
	isTrial := p.rounds%trialInterval == firstTrial
	if p.most < 2 || p.rounds < probingRounds || isParallelBetter == isTrial {
		return 1
	}
	return p.most
}

// limit returns the largest weight for a round. A single job must not get what several have sent in the same time.
func (p *parallelism) limit(jobs int) int64 {
	if jobs == 1 && p.parallelRate > minParallelGain*p.singleRate {
		return min(maxJobWeight, int64(p.singleRate*jobTime.Seconds()))
	}
	return int64(jobs) * maxJobWeight
}

func (p *parallelism) recordSuccess(jobs int, weight int64, took time.Duration) {
	p.rounds++
	rate := float64(weight) / uploadTime(took).Seconds()
	if jobs == 1 {
		p.singleRate = rate
	} else {
		p.parallelRate = rate
	}
}
