package schedule

import "slices"

// Size is the size of a job, or a limit for it. In a limit, a field that is zero limits nothing.
type Size struct {
	Images int
	Bytes  int64
}

// File describes an image that could be put into a job.
type File struct {
	Bytes int64
	UID   string // The SOP Instance UID.
}

// Min returns the limit that keeps both limits.
func (s Size) Min(other Size) Size {
	return Size{Images: lowerLimit(s.Images, other.Images), Bytes: lowerLimit(s.Bytes, other.Bytes)}
}

// fill returns the indexes of the files that make up the next job. The first file is always among them.
//
// Files with the same UID stay together, because the response to their common upload shows whether the
// archive has kept only one. They are separated only if there are more of them than Images allows.
func (s Size) fill(files []File) (chosen []int) {
	byUID := map[string][]int{}
	for i, file := range files {
		byUID[file.UID] = append(byUID[file.UID], i)
	}
	var total Size
	for i, file := range files {
		together := byUID[file.UID]
		if file.UID == "" {
			together = []int{i}
		} else if together[0] != i {
			continue
		}
		together = together[:lowerLimit(len(together), s.Images)]
		next := total
		for _, index := range together {
			next.Images++
			next.Bytes += files[index].Bytes
		}
		if len(chosen) == 0 || s.allows(next) {
			chosen = append(chosen, together...)
			total = next
		}
	}
	return chosen
}

func (s Size) allows(job Size) bool {
	hasTooManyImages := s.Images > 0 && job.Images > s.Images
	hasTooManyBytes := s.Bytes > 0 && job.Bytes > s.Bytes
	return !hasTooManyImages && !hasTooManyBytes
}

// lowerLimit returns the lower of two limits, where zero stands for none.
func lowerLimit[T int | int64](a, b T) T {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// FillJob divides images into those of the next job and the rest, and keeps their order.
func FillJob[T any](limit Size, images []T, content func(T) File) (chosen, rest []T) {
	files := make([]File, len(images))
	for i, image := range images {
		files[i] = content(image)
	}
	indexes := limit.fill(files)
	for i, image := range images {
		if slices.Contains(indexes, i) {
			chosen = append(chosen, image)
		} else {
			rest = append(rest, image)
		}
	}
	return chosen, rest
}
