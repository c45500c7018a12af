package backlog

import "slices"

// queuedWrite is a change that has yet to reach the database: either a label or the metadata of a group. The value
// to write is taken from the backlog when its turn comes.
type queuedWrite struct {
	label LabelRef
	group Key
}

// Write is the next change to make in the database. If both labels are zero and Group is set, it is the metadata of
// that group. The zero value is a change that has become needless.
type Write struct {
	Put, Delete LabelRef
	Group       Key // With Put, it is the group of the instance.

	item *item
}

// PendingWrites returns the number of changes that have yet to reach the database.
func (b *Backlog) PendingWrites() int { return len(b.writes) }

// HasLabelWrites reports whether any of those changes is that of a label.
func (b *Backlog) HasLabelWrites() bool {
	return slices.ContainsFunc(b.writes, func(write queuedWrite) bool { return write.label.Instance != "" })
}

// LacksLabel reports whether an instance is listed for a destination, but its label has yet to be written.
func (b *Backlog) LacksLabel(hash, instance string) bool {
	return slices.ContainsFunc(b.itemsOf(hash, instance), func(it *item) bool { return !it.group.IsLost() && !it.details.Labelled })
}

// HasLabel reports whether the label of an instance that passes a test has been written.
func (g *Group) HasLabel(test func(instance string) bool) bool {
	return g.hasItem(func(it *item) bool { return it.details.Labelled && test(it.instance) })
}

// NextWrite returns the oldest pending change, which stays queued until FinishWrite.
func (b *Backlog) NextWrite() (write Write, found bool) {
	if len(b.writes) == 0 {
		return Write{}, false
	}
	next := b.writes[0]
	switch it := b.find(next.label); {
	case next.label.Instance == "":
		write.Group = next.group
	case it != nil && !it.details.Labelled:
		write = Write{Put: next.label, Group: it.group.key, item: it}
	case b.staleLabels[next.label]:
		write.Delete = next.label
	}
	return write, true
}

// FinishWrite records that the change from NextWrite has been made, or that its instance no longer exists.
func (b *Backlog) FinishWrite(write Write, isInstanceGone bool) {
	b.writes = b.writes[1:]
	switch {
	case write.Delete.Instance != "":
		b.clearStaleLabel(write.Delete)
	case write.item != nil && write.item.isListed() && !isInstanceGone:
		write.item.details.Labelled = true
		b.saveItem(write.item)
	}
}

// BeginDetailsWrite returns the group whose metadata is about to be written, or nil if it is gone. A later change
// queues another write.
func (b *Backlog) BeginDetailsWrite(key Key) *Group {
	g := b.groups[key]
	if g != nil {
		g.detailsQueued = false
	}
	return g
}

// queueDetails schedules a write of the group's entry in the study's metadata, after all pending writes.
func (b *Backlog) queueDetails(g *Group) {
	if b.caps.Labels && !g.IsLost() {
		g.detailsQueued = true
		b.writes = append(b.writes, queuedWrite{group: g.key})
	}
}

// shareDetails is the same, unless such a write is pending.
func (b *Backlog) shareDetails(g *Group) {
	if !g.detailsQueued {
		b.queueDetails(g)
	}
}

func (b *Backlog) markStaleLabel(ref LabelRef) {
	if b.caps.Labels {
		b.staleLabels[ref] = true
		b.journal.Put(staleLabelRecordKey(ref), true)
		b.writes = append(b.writes, queuedWrite{label: ref})
	}
}

func (b *Backlog) clearStaleLabel(ref LabelRef) {
	delete(b.staleLabels, ref)
	b.journal.Remove(staleLabelRecordKey(ref))
}
