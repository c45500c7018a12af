package proxylist

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
)

// Hash stands for a UID. It has 52 bits, so that every reader of JSON keeps it exact.
type Hash uint64

// HashOf returns the hash of a UID.
func HashOf(uid string) Hash {
	sum := sha256.Sum256([]byte(uid))
	return Hash(binary.BigEndian.Uint64(sum[:]) >> 12)
}

// anySeries stands for a series that is not known.
const anySeries Hash = 0

// ImageKey identifies an image within its study. The series is part of it, because some devices repeat their SOP
// Instance UIDs in each series.
type ImageKey struct{ series, image Hash }

// KeyOf returns the key of the image with these UIDs. It leaves out a malformed series UID, which Orthanc may correct.
func KeyOf(seriesUID, imageUID string) ImageKey {
	if seriesUID == "" || strings.Trim(seriesUID, "0123456789.") != "" {
		return ImageKey{anySeries, HashOf(imageUID)}
	}
	return ImageKey{HashOf(seriesUID), HashOf(imageUID)}
}

// ImageSet has the sorted hashes of SOP Instance UIDs, by the hash of their series. A set is never changed, so
// copies of a record can share it.
type ImageSet map[Hash][]Hash

// NewImageSet returns the set of some images.
func NewImageSet(keys ...ImageKey) ImageSet { return ImageSet(nil).with(keys) }

// Has reports whether the set has an image.
func (s ImageSet) Has(key ImageKey) bool {
	_, isInSeries := slices.BinarySearch(s[key.series], key.image)
	_, isInAny := slices.BinarySearch(s[anySeries], key.image)
	return isInSeries || isInAny
}

// Len counts the images.
func (s ImageSet) Len() (count int) {
	for _, images := range s {
		count += len(images)
	}
	return count
}

// Without returns the images of the set that are not among the given ones.
func (s ImageSet) Without(keys []ImageKey) ImageSet {
	isRemoved := make(map[ImageKey]bool, 2*len(keys))
	for _, key := range keys {
		isRemoved[key] = true
		isRemoved[ImageKey{anySeries, key.image}] = true
	}
	return NewImageSet(slices.DeleteFunc(s.keys(), func(key ImageKey) bool { return isRemoved[key] })...)
}

func (s ImageSet) with(keys []ImageKey) ImageSet {
	joined := ImageSet{}
	for _, key := range slices.Concat(s.keys(), keys) {
		joined[key.series] = append(joined[key.series], key.image)
	}
	for series, images := range joined {
		slices.Sort(images)
		joined[series] = slices.Clip(slices.Compact(images))
	}
	return joined
}

// atMost returns a part of the set with no more than count images.
func (s ImageSet) atMost(count int) ImageSet {
	if s.Len() <= count {
		return s
	}
	return NewImageSet(s.keys()[:max(0, count)]...)
}

func (s ImageSet) keys() (keys []ImageKey) {
	for _, series := range slices.Sorted(maps.Keys(s)) {
		for _, image := range s[series] {
			keys = append(keys, ImageKey{series, image})
		}
	}
	return keys
}
