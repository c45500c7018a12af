package tokens

import (
	"cmp"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/tokens/internal/usage"
)

// Budget is the number of tokens that a provider grants to a client, or that an operator wants to
// pay for. Exceeding it never blocks a token request. The zero Budget has no limit.
type Budget struct {
	PerDay, PerMonth int  // limits per UTC day and month; 0 means no limit
	WarnAt           int  // percentage of either limit at which the budget is nearly used up; 80 if 0
	Stretch          bool // once WarnAt is reached, renew tokens as late as possible without making callers wait
}

// defaultWarnAt is the default of Budget.WarnAt.
const defaultWarnAt = 80

// Asked is the number of token requests that a client has made in the current UTC minute, day and
// month. It covers all processes that share the client's tokens, as far as their counts have
// reached this process. Requests that the provider refused are counted too.
type Asked struct {
	usage.Counts
	Budget Budget
}

func (c *activeCredential) requestUsage() Asked {
	return Asked{Counts: c.usage.Counts(), Budget: c.budget}
}

// Near reports whether the budget is nearly used up or exceeded.
func (a Asked) Near() bool {
	return a.Budget.isNearLimit(a.Day, a.Budget.PerDay) || a.Budget.isNearLimit(a.Month, a.Budget.PerMonth)
}

func (b Budget) isNearLimit(requests, limit int) bool {
	return limit > 0 && requests*100 >= limit*cmp.Or(b.WarnAt, defaultWarnAt)
}

// String describes how much of the budget is used, for the period that is nearer to its limit. If
// counting began during this month, it also says when.
func (a Asked) String() string {
	text := fmt.Sprintf("%d tokens requested this month", a.Month)
	switch day, month := a.Budget.PerDay, a.Budget.PerMonth; {
	case day > 0 && (month == 0 || a.Day*month > a.Month*day):
		text = fmt.Sprintf("%d of %d tokens requested today", a.Day, day)
	case month > 0:
		text = fmt.Sprintf("%d of %d tokens requested this month", a.Month, month)
	}
	if !a.Since.IsZero() {
		text += ", counted since " + a.Since.UTC().Format(time.DateTime) + " UTC"
	}
	return text
}

// usageCollector exports the token request counts and budgets of all servers as metrics.
type usageCollector struct{ manager *Manager }

var (
	requestedDesc = prometheus.NewDesc("orthanc_oauth_tokens_asked",
		"Token requests of the whole fleet in the current minute, day and month (UTC), as known to this instance.", []string{"server", "period"}, nil)
	withoutSharingDesc = prometheus.NewDesc("orthanc_oauth_tokens_without_sharing",
		"Minimum number of token requests that the fleet would have made this month without sharing tokens.", []string{"server"}, nil)
	budgetDesc = prometheus.NewDesc("orthanc_oauth_token_budget",
		"Number of token requests that TokenBudget allows, by period.", []string{"server", "period"}, nil)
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
			continue // the key has not been derived yet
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
