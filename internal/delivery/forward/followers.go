package forward

import (
	"crypto/rand"
	"log/slog"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
)

// followerSet keeps the followers, the configured servers and the stored positions in agreement.
type followerSet struct {
	cfg        Config
	log        *slog.Logger
	client     orthanc.Client
	process    string
	wake       func()
	queueLimit int

	all      []*follower
	isLoaded bool
	syncedAt time.Time // The database last had the stored positions then.

	handledLabels []string // The offers among these labels have been taken.
}

func newFollowerSet(cfg Config, wake func()) *followerSet {
	return &followerSet{cfg: cfg, log: cfg.Log, client: orthanc.NewClient(cfg.Orthanc), process: rand.Text(), wake: wake, queueLimit: maxQueuedImages}
}

func (set *followerSet) newFollower(p position) *follower {
	isShared := set.cfg.Engine.Capabilities().SharedDatabase
	f := &follower{
		client:       set.client,
		server:       p.server(),
		rules:        set.cfg.Rules,
		stableAge:    set.cfg.StableAge,
		isShared:     isShared,
		isHandedOver: p.IsHandedOver,
		unread:       newUnreadImages(),
		stableAt:     map[string]time.Time{},
		log:          newChangeLog(set.client, isShared, p),
		queue:        newQueue(set.queueLimit),
		marks:        newMarkStore(set.client, set.process, p),
		savedEnd:     p.knownEnd(),
	}
	f.dispatcher = &dispatcher{
		engine: set.cfg.Engine,
		server: f.server,
		log:    f.log,
		queue:  f.queue,
		marks:  f.marks,
		claims: &claims{marks: f.marks, usesLeases: isShared, wake: set.wake, noteCrash: set.cfg.Engine.NoteCrash, leasedAt: map[*openOrder]time.Time{}},
	}
	return f
}

// configure gives each of the servers a follower and retires the others, as of a point in time. It
// changes nothing unless the new positions have been stored.
func (set *followerSet) configure(servers []resend.Server, since time.Time) error {
	stored, err := readPositions(set.client)
	if err != nil {
		return err
	}
	before := stored.encode()
	followers := slices.Clone(set.all)
	if !set.isLoaded {
		for _, p := range stored {
			followers = append(followers, set.newFollower(p))
		}
	}
	if len(followers)+len(servers) == 0 {
		set.isLoaded = true
		return nil
	}
	boundary, err := seqBefore(set.client, since)
	if err != nil {
		return err
	}
	ends := set.retire(followers, servers, boundary, stored)
	added := set.addMissing(followers, servers, renumbering{After: boundary, At: since}, stored)
	if err := stored.write(set.client, before); err != nil {
		return err
	}
	for f, end := range ends {
		f.log.end = end
		set.log.Info("forwarding is turned off; images that are still queued enter the list of unsent studies", "server", f.server.Name)
	}
	for _, f := range added {
		set.log.Info("forwarding is turned on; every image that Orthanc stores from now on is sent", "server", f.server.Name)
	}
	set.all = append(followers, added...)
	set.isLoaded = true
	set.syncedAt = time.Now()
	return nil
}

// retire changes the positions of the followers whose servers have lost their Forward, and returns the
// last change that counts for each.
func (set *followerSet) retire(followers []*follower, servers []resend.Server, boundary int64, stored positions) map[*follower]int64 {
	ends := map[*follower]int64{}
	for _, f := range followers {
		if f.isClosed() || slices.ContainsFunc(servers, func(s resend.Server) bool { return s.Hash() == f.marks.hash }) {
			continue
		}
		// If Forward was removed while this Orthanc was down, it does not know when. Other Orthancs on the
		// database may have stored weeks of images since, which nobody meant to send. If only the Url has
		// changed, all images were meant to be sent, and the list holds them for a decision.
		hasNewURL := slices.ContainsFunc(servers, func(s resend.Server) bool { return s.Name == f.server.Name })
		ends[f] = f.log.knownEnd.seq
		if set.isLoaded || hasNewURL {
			ends[f] = max(f.log.knownEnd.seq, boundary)
		}
		p := f.position()
		delete(stored, p.key())
		p.End = new(ends[f])
		stored[p.key()] = p
	}
	return ends
}

// addMissing returns followers for the servers that have none, and adds their positions.
func (set *followerSet) addMissing(followers []*follower, servers []resend.Server, start renumbering, stored positions) (added []*follower) {
	for _, server := range servers {
		if slices.ContainsFunc(followers, func(f *follower) bool { return !f.isClosed() && f.marks.hash == server.Hash() }) {
			continue
		}
		p, found := stored[server.Hash()] // An Orthanc with the same identifier may have been reloaded first.
		if !found {
			p = position{Server: server.Name, URL: server.URL, Seq: start.After, KnownEnd: start.After, Start: &start}
			stored[p.key()] = p
		}
		added = append(added, set.newFollower(p))
	}
	return added
}

// syncPositions rewinds the followers if the database has gone back in time, stores their positions, and
// forgets the followers that have finished. No change may be ordered or marked before it has succeeded.
func (set *followerSet) syncPositions() error {
	startedAt := time.Now()
	stored, err := readPositions(set.client)
	if err != nil {
		return err
	}
	before := stored.encode()
	for _, f := range set.all {
		if err := set.merge(f, stored); err != nil {
			return err
		}
	}
	if err := stored.write(set.client, before); err != nil {
		return err
	}
	set.all = slices.DeleteFunc(set.all, (*follower).isFinished)
	for _, f := range set.all {
		f.savedEnd = f.log.knownEnd
	}
	set.syncedAt = startedAt
	return nil
}

// merge compares a follower with its stored position, and updates both.
func (set *followerSet) merge(f *follower, stored positions) error {
	key := f.position().key()
	old, found := stored[key]
	if !found { // The database has gone back to before this follower, or another Orthanc has turned Forward off.
		seq, err := seqBefore(set.client, set.syncedAt.Truncate(time.Second))
		if err != nil {
			return err
		}
		old.KnownEnd = seq
	}
	if err := set.checkLog(f, old); err != nil {
		return err
	}
	p := f.position()
	// An Orthanc with the same identifier may be further, unless it has yet to notice a renumbering.
	if found && old.renumberedAt().Equal(p.renumberedAt()) {
		p.Seq = max(p.Seq, old.Seq)
		if old.KnownEnd > p.KnownEnd {
			p.KnownEnd = old.KnownEnd
			p.KnownEndDate = old.KnownEndDate
		}
	}
	// A renumbering can change the end of a follower, and so its key.
	delete(stored, key)
	if !f.isFinished() {
		stored[p.key()] = p
	}
	return nil
}

// checkLog makes a follower read again if the database has gone back in time, or uses Seqs again.
func (set *followerSet) checkLog(f *follower, stored position) error {
	switch {
	case stored.renumberedAt().After(f.position().renumberedAt()): // Its finder has reported it.
		f.marks.renumbering.Store(stored.Renumbering)
		f.rewind(logEnd{seq: stored.Renumbering.After})
	case stored.KnownEnd < f.savedEnd.seq:
		f.rewind(stored.knownEnd())
	case !f.log.mayBeRenumbered:
	case f.log.knownEnd.seq > f.savedEnd.seq: // A failover has come before the latest end could be stored.
		f.rewind(f.savedEnd)
	default:
		found, err := f.log.findRenumbering()
		if err != nil || found == nil {
			return err
		}
		set.log.Warn("the database uses the numbers of old changes again; forwarding continues, but may have skipped images", "server", f.server.Name,
			"hint", "run orthanc-oauth unsent to see how to check the archive, and how to acknowledge this")
		f.handleRenumbering(found)
	}
	return nil
}
