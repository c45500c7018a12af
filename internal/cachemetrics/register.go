package cachemetrics

import (
	"errors"
	"fmt"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// NewErrorCounter returns the counter orthanc_oauth_cache_errors_total, with the labels backend and
// reason, and registers it with reg, which may be nil.
//
// The operations guide documents this one metric for all cache errors, so a backend and the token
// manager in front of it share it. If the counter is already registered, the existing one is
// returned.
func NewErrorCounter(reg prometheus.Registerer) (*prometheus.CounterVec, error) {
	vec := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "orthanc_oauth_cache_errors_total",
		Help: "Failed operations and unusable entries of the token cache, by backend and reason.",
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
		return nil, fmt.Errorf("cannot register the token cache's error metric: %w", err)
	}
	return vec, nil
}

// Register registers either all collectors with reg or none of them. Reg may be nil. Call
// unregister when the component is closed, so that the process can create another one with the same
// registry.
func Register(reg prometheus.Registerer, collectors ...prometheus.Collector) (unregister func(), err error) {
	if reg == nil {
		return func() {}, nil
	}
	for i, c := range collectors {
		if err := reg.Register(c); err != nil {
			for _, registered := range collectors[:i] {
				reg.Unregister(registered)
			}
			return nil, fmt.Errorf("cannot register the token cache's metrics: %w", err)
		}
	}
	// Unregister only once. A registry cannot tell these collectors from those of a successor, so a
	// second call would remove the successor's.
	return sync.OnceFunc(func() {
		for _, c := range collectors {
			reg.Unregister(c)
		}
	}), nil
}
