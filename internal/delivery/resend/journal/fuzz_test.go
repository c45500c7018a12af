package journal

import (
	"encoding/json"
	"testing"
)

// FuzzStoredJournal damages the header and the first page of a journal. The second page is intact.
func FuzzStoredJournal(f *testing.F) {
	const header = `{"version": 1, "process": "earlier", "host": "a", "pages": 2}`
	f.Add(header, `{"job/a": {"images": [1]}}`)
	f.Add(header, `{"job/a": {"ima`)
	f.Add(header, "null")
	f.Add(header, " null")
	f.Add(`{"version": 1, "process": "earlier", "pages": -1}`, "[]")
	f.Add(header[:20], "")
	f.Fuzz(func(t *testing.T, header, page string) {
		store := newFaultyStore()
		store.properties = map[int]string{FirstProperty: header, FirstProperty + 1: page, FirstProperty + 2: `{"intact": 1}`}
		j := New(store, "process", "host")
		slots, err := j.FindAbandoned(false)
		if err != nil {
			t.Fatal(err)
		}
		var values map[string]json.RawMessage
		isDamaged := page != "" && (json.Unmarshal([]byte(page), &values) != nil || values == nil)
		for _, slot := range slots {
			records, damaged, err := slot.ReadRecords()
			if slot.Header.Pages >= 2 && (err != nil || records["intact"] == nil || (damaged > 0) != isDamaged) {
				t.Errorf("the records are %q, with %d damaged pages: %v", records, damaged, err)
			}
			if err := slot.Erase(); err != nil {
				t.Fatal(err)
			}
		}
		j.Put("new", 1)
		if err := j.Close(false); err != nil {
			t.Fatal(err)
		}
		if records, damaged, err := j.slot.ReadRecords(); len(records) != 1 || damaged > 0 || err != nil {
			t.Errorf("the next journal has the records %q, with %d damaged pages: %v", records, damaged, err)
		}
	})
}
