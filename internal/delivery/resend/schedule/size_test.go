package schedule

import (
	"slices"
	"testing"
)

func TestFill(t *testing.T) {
	distinct := []File{{5, "a"}, {9, "b"}, {5, "c"}}
	twins := []File{{5, "a"}, {5, "b"}, {5, "a"}}
	for _, c := range []struct {
		name  string
		limit Size
		files []File
		want  []int
	}{
		{"no limit", Size{}, distinct, []int{0, 1, 2}},
		{"a number of images", Size{Images: 2}, distinct, []int{0, 1}},
		{"a file that does not fit is left out", Size{Bytes: 10}, distinct, []int{0, 2}},
		{"the first file always goes", Size{Bytes: 1}, distinct, []int{0}},
		{"files with one UID stay together", Size{Bytes: 5}, twins, []int{0, 2}},
		{"until only one image is allowed", Size{Images: 1}, twins, []int{0}},
		{"unknown UIDs are not equal", Size{Bytes: 5}, []File{{5, ""}, {5, ""}}, []int{0}},
	} {
		if got := c.limit.fill(c.files); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
