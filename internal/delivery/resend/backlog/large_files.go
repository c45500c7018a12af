package backlog

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// Orthanc needs more memory to send a file than to receive it, so one file could have it killed after every
// start. This file counts the crashes for each group, and limits the group's jobs more with each of them:
//
//	1  A job with a large file waits until no other resend job to its archive has one.
//	2  Each large file gets a job of its own, after the small images, the smallest first. It waits for all archives.
//	3  The large files are held.
//
// Nothing about the job of an order is stored, because that would cost writes for every study. So the first
// crash counts against all large files that were waiting, and their orders are listed. A resend job with a
// large file is stored before it starts, and a later crash counts only against that job's group. A slow stop
// can leave that record behind too, so it does not count if the closed journal of its writer has been read.
const (
	largeFileBytes    = 50_000_000
	crashesUntilSplit = 2
	crashesUntilHold  = 3

	// arrivalMargin covers Orthanc's dates, which count whole seconds. A longer one would count a crash against
	// the files that modalities send again right after it.
	arrivalMargin = 2 * time.Second
	// memoryPerFileByte is the most that Orthanc has been seen to need.
	memoryPerFileByte = 5
)

// NoteCrash records that an Orthanc on this database has ended without a stop. Only evidence counts: a journal that
// was not closed, or the lease of an order that has expired.
func (b *Backlog) NoteCrash() { b.crashNoticedAt = time.Now() }

// PrecedesCrash reports whether a file that arrived at some time may have caused a crash, if it is large.
func (b *Backlog) PrecedesCrash(arrivedAt time.Time) bool {
	return !b.crashNoticedAt.IsZero() && arrivedAt.Before(b.crashNoticedAt.Add(arrivalMargin))
}

// IsLarge reports whether a file could make Orthanc run out of memory.
func IsLarge(file schedule.File) bool { return file.Bytes >= largeFileBytes }

// BeginLargeJob records that the job of a sealed batch is about to start, if it has a large file. The caller must
// then store the journal and the group's metadata first, because the job may have Orthanc killed.
func (b *Backlog) BeginLargeJob(batch *Batch) (isLarge bool) {
	g := batch.group
	if !slices.ContainsFunc(batch.items(), (*item).isLarge) {
		return false
	}
	batch.isLarge = true
	g.largeBatches++
	b.saveGroup(g)
	if g.details.Crashes > g.loggedCrashes && g.details.Crashes < crashesUntilHold { // Later jobs are an operator's, who knows the cause.
		g.loggedCrashes = g.details.Crashes
		b.log.Warn("sending a study again after Orthanc has crashed, perhaps because it ran out of memory while sending a large file",
			"server", g.details.To.Server, "study", g.key.Study, "largest_file_bytes", largestOf(g.itemsOfJob("")), "crashes", g.details.Crashes,
			"hint", "give Orthanc up to five times a file's size in memory for each running job; after three crashes, the study's large files are held")
	}
	return true
}

func (b *Backlog) endLargeJob(batch *Batch) {
	if !batch.isLarge {
		return
	}
	batch.group.largeBatches--
	if b.groups[batch.group.key] == batch.group {
		b.saveGroup(batch.group)
	}
}

func (it *item) isLarge() bool { return IsLarge(it.content) }

func largestOf(items []*item) (bytes int64) {
	return slices.MaxFunc(items, func(a, b *item) int { return cmp.Compare(a.content.Bytes, b.content.Bytes) }).content.Bytes
}

// inheritCrashes takes over the count from a description whose writer no longer sends the group. The journal
// and the study's metadata may both record the same crash.
func (g *Group) inheritCrashes(stored storedGroup) {
	if stored.HasLargeJob {
		stored.Crashes++
	}
	g.details.Crashes = max(g.details.Crashes, stored.Crashes)
}

// countCrashes is called before an instance enters a group. Existing has its items so far.
func (b *Backlog) countCrashes(g *Group, attempt *firstAttempt, info *orthanc.Instance, existing []*item) {
	if !IsLarge(FileOf(info)) {
		return
	}
	crashes := g.details.Crashes
	wasOpenAtCrash := attempt.submittedAt.IsZero() && !b.crashNoticedAt.IsZero()
	wasDueAtCrash := attempt.order != nil && b.PrecedesCrash(attempt.order.ArrivedAt)
	if wasOpenAtCrash || wasDueAtCrash {
		crashes = max(crashes, 1)
	}
	for _, it := range existing { // Forward repeats an order that it had no time to mark.
		if it.details.File == info.FileUUID {
			crashes = max(crashes, it.group.details.Crashes)
		}
	}
	if crashes > g.details.Crashes {
		g.details.Crashes = crashes
		b.saveGroup(g)
	}
}

// awaitsLargeJob reports whether a group must wait for another job with a large file.
func (b *Backlog) awaitsLargeJob(g *Group) bool {
	arrivedAt := g.details.Since
	if g.hasPlace() {
		arrivedAt = g.details.Queued.ArrivedAt
	}
	if isSuspect := g.details.Crashes > 0 || b.PrecedesCrash(arrivedAt); !isSuspect {
		return false
	}
	for batch := range b.batches {
		other := batch.group
		competes := other.key.Hash == g.key.Hash || max(g.details.Crashes, other.details.Crashes) >= crashesUntilSplit
		if batch.isLarge && competes && !b.hooks.IsPaused(batch) {
			return g.hasItem((*item).isLarge)
		}
	}
	return false
}

// limitAfterCrashes returns a limit with which no other image fits into the job of a large file.
func (g *Group) limitAfterCrashes() schedule.Size {
	if g.details.Crashes < crashesUntilSplit {
		return schedule.Size{}
	}
	return schedule.Size{Bytes: largeFileBytes - 1}
}

// holdLargeFiles holds the large files of a batch after too many crashes, unless an operator has asked for them.
func (b *Backlog) holdLargeFiles(batch *Batch) {
	g := batch.group
	large := slices.DeleteFunc(batch.items(), func(it *item) bool { return !it.isLarge() || it.sending.isManual() })
	if g.details.Crashes < crashesUntilHold || len(large) == 0 {
		return
	}
	megabytes := largestOf(large) / 1e6
	reason := fmt.Sprintf("Orthanc probably runs out of memory: it crashed %d times while sending study %s, which has a file of %d MB and needs up to %d MB of free memory",
		g.details.Crashes, g.key.Study, megabytes, memoryPerFileByte*megabytes)
	// Older versions would not see the images under a new kind of hold, and a plain resend includes HoldRefused.
	b.hold(large, g.details.To, HoldPaused, cause.Cause{Kind: cause.OutOfMemory, Text: reason})
}

// FileOf returns the zero value for nil, which stands for an instance that has been deleted.
func FileOf(i *orthanc.Instance) schedule.File {
	if i == nil {
		return schedule.File{}
	}
	return schedule.File{Bytes: i.FileSize, UID: i.MainDicomTags.SOPInstanceUID}
}
