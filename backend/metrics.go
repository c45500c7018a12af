package backend

import (
	"errors"
	"fmt"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// NewErrorCounter returns the counter orthanc_oauth_cache_errors_total with the
// labels backend and reason, registered with reg. It is the operations guide's
// name for everything that goes wrong with a cache, so that a backend and what
// stands in front of it count under it together: whoever comes second gets the
// first one's counter. Reg may be nil.
func NewErrorCounter(reg prometheus.Registerer) (*prometheus.CounterVec, error) {
	vec := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "orthanc_oauth_cache_errors_total",
		Help: "Failed operations of the token cache and values that could not be used, by backend and reason.",
	}, []string{"backend", "reason"})
	if reg == nil {
		return vec, nil
	}
	err := reg.Register(vec)
	if dup, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		if existing, ok := dup.ExistingCollector.(*prometheus.CounterVec); ok {
			return existing, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("register cache errors: %w", err)
	}
	return vec, nil
}

// Register registers these with reg, or none of them. Whoever is closed takes them away
// again by unregister, so that the process can open another with the same registry. Reg
// may be nil.
func Register(reg prometheus.Registerer, collectors ...prometheus.Collector) (unregister func(), err error) {
	if reg == nil {
		return func() {}, nil
	}
	for i, c := range collectors {
		if err := reg.Register(c); err != nil {
			for _, registered := range collectors[:i] {
				reg.Unregister(registered)
			}
			return nil, fmt.Errorf("register metrics: %w", err)
		}
	}
	// Once: to a registry those of the next one are equal to these.
	return sync.OnceFunc(func() {
		for _, c := range collectors {
			reg.Unregister(c)
		}
	}), nil
}
