// Package seqs searches iterators, such as the values of a map. Package slices does that only for slices.
package seqs

import "iter"

// Any reports whether a value passes a test. It stops at the first one that does.
func Any[T any](values iter.Seq[T], test func(T) bool) bool {
	for value := range values {
		if test(value) {
			return true
		}
	}
	return false
}

// Select returns the values that pass a test, in their order. The result is nil if there are none.
func Select[T any](values iter.Seq[T], test func(T) bool) (selected []T) {
	for value := range values {
		if test(value) {
			selected = append(selected, value)
		}
	}
	return selected
}
