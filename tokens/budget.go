package tokens

import (
	"cmp"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/tokens/internal/usage"
)

// Budget is how many tokens a provider grants to a client, or an operator wants to pay
// for. Nothing is refused because of it. The zero Budget has no limit.
type Budget struct {
	PerDay, PerMonth int  // of UTC; 0: no limit
	WarnAt           int  // percent of either from which on it is nearly used up; DefaultWarnAt when 0
	Stretch          bool // from then on renew tokens as late as callers need not wait for it
}

// DefaultWarnAt is a Budget's WarnAt where the configuration says nothing.
const DefaultWarnAt = 80

// Asked is what a client has asked its provider for: in this minute, day and month of
// UTC, by all processes that share its tokens, as far as this one has heard. Requests
// that the provider refused are counted too.
type Asked struct {
	usage.Counts
	Budget Budget
}

func (c *activeCredential) requestUsage() Asked {
	return Asked{Counts: c.usage.Counts(), Budget: c.budget}
}

// Near reports whether the budget is nearly used up, or more than that.
func (a Asked) Near() bool {
	return a.Budget.isNearLimit(a.Day, a.Budget.PerDay) || a.Budget.isNearLimit(a.Month, a.Budget.PerMonth)
}

func (b Budget) isNearLimit(requests, limit int) bool {
	return limit > 0 && requests*100 >= limit*cmp.Or(b.WarnAt, DefaultWarnAt)
}

// HintBudget is what an operator does about a budget that is nearly used up.
const HintBudget = "let all instances share tokens (CacheBackend gossip or redis), have the provider grant longer ones, or raise its limit"

// String says how much of the budget is used up, by the period that is nearer to its
// limit, and since when that has been counted if it is not all of the month.
func (a Asked) String() string {
	text := fmt.Sprintf("%d tokens asked for this month", a.Month)
	switch day, month := a.Budget.PerDay, a.Budget.PerMonth; {
	case day > 0 && (month == 0 || a.Day*month > a.Month*day):
		text = fmt.Sprintf("%d of %d tokens asked for today", a.Day, day)
	case month > 0:
		text = fmt.Sprintf("%d of %d tokens asked for this month", a.Month, month)
	}
	if !a.Since.IsZero() {
		text += ", counted since " + a.Since.UTC().Format(time.DateTime) + " UTC"
	}
	return text
}

// usageCollector shows as metrics what the servers' clients have asked for.
type usageCollector struct{ manager *Manager }

var (
	requestedDesc = prometheus.NewDesc("orthanc_oauth_tokens_asked",
		"Tokens that all instances have asked for in the present minute, day and month (UTC), as far as this one has heard.", []string{"server", "period"}, nil)
	withoutSharingDesc = prometheus.NewDesc("orthanc_oauth_tokens_without_sharing",
		"How many it would be this month, at the least, if each instance asked for itself.", []string{"server"}, nil)
	budgetDesc = prometheus.NewDesc("orthanc_oauth_token_budget",
		"Tokens that TokenBudget allows for, by period.", []string{"server", "period"}, nil)
)

// Describe implements prometheus.Collector.
func (usageCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{requestedDesc, withoutSharingDesc, budgetDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (u usageCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, n int, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(n), labels...)
	}
	for _, s := range u.manager.Sources() {
		c := s.cred.Load()
		if c == nil {
			continue // its key is not known yet
		}
		a := c.requestUsage()
		gauge(requestedDesc, a.Minute, s.name, "minute")
		gauge(requestedDesc, a.Day, s.name, "day")
		gauge(requestedDesc, a.Month, s.name, "month")
		gauge(withoutSharingDesc, a.Alone, s.name)
		if a.Budget.PerDay > 0 {
			gauge(budgetDesc, a.Budget.PerDay, s.name, "day")
		}
		if a.Budget.PerMonth > 0 {
			gauge(budgetDesc, a.Budget.PerMonth, s.name, "month")
		}
	}
}
