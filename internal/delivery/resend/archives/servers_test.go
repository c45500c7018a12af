package archives

import (
	"testing"
	"time"
)

func TestDestination_DependsOnNameAndAddress(t *testing.T) {
	const storedHash = "5820333c57eb48bf" // Labels in existing databases depend on it.
	for _, c := range []struct {
		name, url string
		isSame    bool
	}{
		{"pacs", "https://pacs.example/dicom-web", true},
		{"pacs", "https://PACS.example/dicom-web/", true},
		{"pacs", "https://pacs.example/DICOM-web", false},
		{"pacs", "http://pacs.example/dicom-web", false},
		{"tenant", "https://pacs.example/dicom-web", false},
	} {
		if got := NewDestination(c.name, c.url).Hash; got == storedHash != c.isSame {
			t.Errorf("%s at %s has the hash %s", c.name, c.url, got)
		}
	}
}

func TestRegistry_AfterAReload(t *testing.T) {
	reloadedAt := time.Now()
	before := Server{Name: "pacs", URL: "https://old.example", Aliases: []string{"alias"}}
	old := NewDestination(before.Name, before.URL)
	for _, c := range []struct {
		name         string
		after        Server
		has          bool
		hasSuccessor bool
	}{
		{"no change", before, true, true},
		{"a new Url", Server{Name: "pacs", URL: "https://new.example"}, false, true},
		{"a new name", Server{Name: "new", URL: before.URL}, false, false},
	} {
		r := NewRegistry(nil, false)
		r.Set(reloadedAt.Add(-time.Hour), []Server{before})
		r.Set(reloadedAt, []Server{c.after})
		successor, hasSuccessor := r.SuccessorOf(old)
		if r.Has(old) != c.has || hasSuccessor != c.hasSuccessor || hasSuccessor && successor.Hash != c.after.Hash() {
			t.Errorf("%s: Has is %v, and the successor is %+v", c.name, r.Has(old), successor)
		}
		if to, _ := r.DestinationAt("alias", reloadedAt.Add(-time.Second)); to != old {
			t.Errorf("%s: an earlier job goes to %+v", c.name, to)
		}
		if to, _ := r.DestinationAt(c.after.Name, reloadedAt); to.Hash != c.after.Hash() {
			t.Errorf("%s: a later job goes to %+v", c.name, to)
		}
	}
}

func TestRegistry_WhichServersAreAutomatic(t *testing.T) {
	forwarded := Server{Name: "forwarded", Forward: true}
	plain := Server{Name: "plain"}
	for _, c := range []struct {
		name       string
		resend     bool
		servers    []Server
		first, all bool
	}{
		{"neither setting", false, []Server{plain}, false, false},
		{"Resend", true, []Server{plain}, true, true},
		{"Forward for one", false, []Server{forwarded, plain}, true, false},
		{"Forward for all", false, []Server{forwarded}, true, true},
	} {
		r := NewRegistry(nil, c.resend)
		r.Set(time.Now(), c.servers)
		if first := r.IsAutomatic(c.servers[0].Hash()); first != c.first || r.AreAllAutomatic() != c.all {
			t.Errorf("%s: the first is %v, and all are %v", c.name, first, r.AreAllAutomatic())
		}
	}
}
