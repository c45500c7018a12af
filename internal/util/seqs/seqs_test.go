package seqs

import (
	"slices"
	"testing"
)

func isEven(n int) bool { return n%2 == 0 }

func TestAny_StopsAtTheFirstValueThatPasses(t *testing.T) {
	var tested []int
	found := Any(slices.Values([]int{1, 2, 3, 4}), func(n int) bool {
		tested = append(tested, n)
		return isEven(n)
	})
	if !found || !slices.Equal(tested, []int{1, 2}) {
		t.Errorf("the result is %v after testing %v", found, tested)
	}
	if Any(slices.Values([]int{1, 3}), isEven) {
		t.Error("an odd number has passed")
	}
}

func TestSelect_KeepsTheOrder(t *testing.T) {
	if got := Select(slices.Values([]int{4, 1, 2}), isEven); !slices.Equal(got, []int{4, 2}) {
		t.Errorf("got %v", got)
	}
	if got := Select(slices.Values([]int{1}), isEven); got != nil {
		t.Errorf("got %#v, want nil", got)
	}
}
